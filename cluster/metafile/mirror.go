package metafile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// Mirror is a file that cannot be fetched from anywhere else. Its spare holds a second copy, so it
// survives damage to either. Older programs may write it too, without a checksum.
type Mirror struct {
	FS   vfs.FS
	Name string
}

// Content is what Mirror.Read found.
type Content struct {
	JSON   []byte
	Sealed bool  // it had a checksum; if not, the caller should decode it strictly
	Damage error // what is wrong with the file, if JSON comes from the spare
}

// Write replaces both copies by a JSON object. After a crash the old or the new version is there.
func (m Mirror) Write(object []byte) error {
	b := Seal(object)
	if err := replace(m.FS, m.Name, b); err != nil {
		return err
	}
	if err := overwrite(m.FS, m.Name+Spare, b); err != nil {
		// The spare must not keep the previous version: it would pass for the current one.
		if gone := m.FS.Remove(m.Name + Spare); gone != nil && !errors.Is(gone, fs.ErrNotExist) {
			return err
		}
	}
	return m.FS.SyncDir(filepath.Dir(m.Name))
}

// Read returns the file's content, and changes nothing.
//
// After an older program's write the spare holds the previous version. So Read falls back on the
// spare only if the file's beginning shows that Write wrote it, or if exclusive reports that no
// older program can have run here since the spare was written.
func (m Mirror) Read(exclusive func(spare []byte) bool) (Content, error) {
	var object []byte
	b, err := readFile(m.FS, m.Name)
	if err == nil {
		object, err = Unseal(b)
	}
	switch {
	case err == nil:
		return Content{JSON: object, Sealed: true}, nil
	case !errors.Is(err, ErrDamaged) && !Unreadable(err):
		return Content{}, err
	}
	spare, _ := readFile(m.FS, m.Name+Spare)
	if object, wrong := Unseal(spare); wrong == nil && (looksSealed(b) || exclusive(object)) {
		return Content{JSON: object, Sealed: true, Damage: err}, nil
	}
	if errors.Is(err, ErrNoChecksum) {
		return Content{JSON: b}, nil
	}
	return Content{}, fmt.Errorf("%w, and %s is no intact copy of it", err, filepath.Base(m.Name)+Spare)
}

// Damaged returns the names of the copies that are damaged on the drive, and changes nothing. A
// copy without a checksum is not damaged as long as it is JSON, and neither is a missing spare.
func (m Mirror) Damaged() (names []string) {
	for _, name := range []string{m.Name, m.Name + Spare} {
		if b, err := readFile(m.FS, name); isDamaged(b, err) {
			names = append(names, name)
		}
	}
	return names
}

// isDamaged judges the outcome of reading a copy. A crash may leave a new spare empty.
func isDamaged(b []byte, err error) bool {
	if err != nil {
		return Unreadable(err)
	}
	_, err = Unseal(b)
	return err != nil && len(b) > 0 && (looksSealed(b) || !json.Valid(b))
}

// Restore makes both copies hold object, which is the current version. It reads them from the
// drive, and writes only if one differs. It returns the names of the copies that were damaged, and
// keeps their bytes under AsideName if there is room.
func (m Mirror) Restore(object []byte) (damaged []string, err error) {
	want, equal := Seal(object), true
	for _, name := range []string{m.Name, m.Name + Spare} {
		b, err := ReadDirect(m.FS, name)
		if err != nil && !Unreadable(err) && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		equal = equal && bytes.Equal(b, want)
		if isDamaged(b, err) {
			damaged = append(damaged, name)
			overwrite(m.FS, AsideName(name), b)
		}
	}
	if equal {
		return nil, nil
	}
	return damaged, m.Write(object)
}

// DecodeStrictly decodes JSON that has no checksum. It refuses unknown members and trailing bytes,
// which is how damage to such a file often shows.
func DecodeStrictly(b []byte, v any) error {
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err := d.Decode(v); err != nil {
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	if _, err := d.Token(); err != io.EOF {
		return fmt.Errorf("%w: something follows its end", ErrDamaged)
	}
	return nil
}
