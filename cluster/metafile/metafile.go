// Package metafile stores small JSON files with a checksum, and replaces them atomically.
//
// A file is a JSON object whose first member is the CRC-32C of all bytes after that line:
//
//	{"crc32c":"5c1f0a9e",
//	  "format": 3,
//	  ...
//	}
//
// A program that knows nothing of checksums ignores the member, and leaves it out when it writes
// the file. [Unseal] tells such a file from a damaged one.
//
// Beside each file lies a spare, NAME.new. The next version is written over the spare, and then the
// two trade names. So a file can be replaced on a full file system.
package metafile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// Spare ends the name of a file's spare.
const Spare = ".new"

const (
	opening  = `{"crc32c":"`
	headSize = len(opening + `00000000",`)
	bytesMax = 1 << 30 // a larger file is not one of ours
)

var (
	// ErrDamaged reports a file whose content is not what was written.
	ErrDamaged = errors.New("the file is damaged")
	// ErrNoChecksum reports a file that has no checksum: an older program wrote it, or its
	// beginning was destroyed. It wraps ErrDamaged.
	ErrNoChecksum = fmt.Errorf("%w: it has no checksum", ErrDamaged)

	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

func head(rest []byte) []byte {
	return fmt.Appendf(nil, `%s%08x",`, opening, crc32.Checksum(rest, castagnoli))
}

// Seal adds the checksum to a JSON object that has at least one member.
func Seal(object []byte) []byte {
	return append(head(object[1:]), object[1:]...)
}

// Unseal verifies what Seal returned, and returns the object that it was given.
func Unseal(b []byte) ([]byte, error) {
	if !looksSealed(b) {
		return nil, ErrNoChecksum
	}
	if len(b) < headSize || !bytes.Equal(b[:headSize], head(b[headSize:])) {
		return nil, fmt.Errorf("%w: its checksum does not match", ErrDamaged)
	}
	return append([]byte("{"), b[headSize:]...), nil
}

// looksSealed tolerates two wrong bytes, so that damage to the checksum's name does not turn a file
// into one without a checksum.
func looksSealed(b []byte) bool {
	wrong := 0
	for i := range len(opening) {
		if i >= len(b) || b[i] != opening[i] {
			wrong++
		}
	}
	return wrong <= 2
}

// Write replaces a file by v, which encoding/json must write as an object with at least one member.
// After a crash the old or the new version is there. The directory must exist.
func Write(fsys vfs.FS, name string, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	if !bytes.HasPrefix(b, []byte(`{"`)) {
		return fmt.Errorf("write %s: %T is not a JSON object with members", name, v)
	}
	return replace(fsys, name, Seal(append(b, '\n')))
}

// Read reads what Write wrote into v, and changes nothing. Its error wraps fs.ErrNotExist if there
// is no such file, and ErrDamaged if the checksum is wrong or missing.
func Read(fsys vfs.FS, name string, v any) error {
	b, err := readFile(fsys, name)
	if err != nil {
		return err
	}
	if b, err = Unseal(b); err == nil {
		err = json.Unmarshal(b, v)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", name, err)
	}
	return nil
}

// Remove removes a file and its spare durably. A file that does not exist is no error.
func Remove(fsys vfs.FS, name string) error {
	for _, n := range []string{name + Spare, name} {
		if err := fsys.Remove(n); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return fsys.SyncDir(filepath.Dir(name))
}

func readFile(fsys vfs.FS, name string) ([]byte, error) {
	if _, ok := fsys.(vfs.OS); ok { // its Open needs a file system that can be written
		f, err := os.Open(name)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		return io.ReadAll(io.LimitReader(f, bytesMax))
	}
	f, err := fsys.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.NewSectionReader(f, 0, bytesMax))
}

// replace replaces a file durably. The spare then holds the previous version.
func replace(fsys vfs.FS, name string, b []byte) error {
	if err := overwrite(fsys, name+Spare, b); err != nil {
		return err
	}
	// The first version has nothing to trade names with. Some file systems cannot do it.
	if x, ok := fsys.(vfs.Exchanger); !ok || x.Exchange(name+Spare, name) != nil {
		if err := fsys.Rename(name+Spare, name); err != nil {
			return err
		}
	}
	return fsys.SyncDir(filepath.Dir(name))
}

// overwrite makes b the durable content of a file, in the blocks that the file has already.
func overwrite(fsys vfs.FS, name string, b []byte) error {
	f, err := fsys.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		if f, err = create(fsys, name); err == nil {
			vfs.WriteInPlace(f)
		}
	}
	if err != nil {
		return err
	}
	_, err = f.WriteAt(b, 0)
	if err == nil {
		err = f.(vfs.Truncater).Truncate(int64(len(b)))
	}
	if err == nil {
		err = f.Datasync()
	}
	if cerr := f.Close(); err == nil {
		err = cerr
	}
	return err
}

// create makes a file that only its owner can read: some hold keys.
func create(fsys vfs.FS, name string) (vfs.File, error) {
	if _, ok := fsys.(vfs.OS); !ok {
		return fsys.Create(name)
	}
	f, err := os.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	f.Close()
	return fsys.Open(name)
}
