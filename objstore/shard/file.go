// Package shard keeps the shards of encoded stripes on one drive, each in a file that never
// changes. It does not know what the bytes mean, or which shards the drive should have.
//
//	shards/GGGGGGGG/KEY.TERM.N.INDEX.SIZE.v1
//
// The name says everything about a shard, including the version of the format. So a directory
// listing is the index, and a read needs no header. A summary of each folder spares most listings
// (summary.go).
//
// A file is a sequence of pages of 4 KiB, of which the last may be shorter:
//
//	0                                 4092     4096
//	┌─────────────────────────────────┬────────┬───────
//	│ 4,092 bytes of the shard        │ CRC32C │ next page …
//	└─────────────────────────────────┴────────┴───────
//
// The checksum is seeded with the shard's ID and the page's number, so a page in the wrong place
// or in the wrong file fails it. A file gets its name only when it is durable.
//
// The package starts no goroutine.
package shard

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"unsafe"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// maxBytes is the size of the largest shard.
const maxBytes = 4<<20 + 4096

// On disk; never change a value.
const (
	folder    = "shards"
	suffix    = ".v1"
	pageBytes = 4096
	pageData  = pageBytes - 4
)

var (
	// ErrMissing says that there is no such shard. It wraps fs.ErrNotExist.
	ErrMissing = fmt.Errorf("the shard is missing: %w", fs.ErrNotExist)
	// ErrCorrupt says that a shard fails its checksum, or cannot be read.
	ErrCorrupt = errors.New("the shard is corrupt")
	// ErrDiffers says that a shard of that name exists with other bytes (E1).
	ErrDiffers = errors.New("a shard of that name exists with other contents")
)

// ID names a shard. Key, Term and N are the name of its stripe.
type ID struct {
	Group        uint32
	Key, Term, N uint64
	Index        uint8  // in the stripe
	Size         uint32 // bytes, without checksums
}

// String is the shard's path below the folder "shards".
func (id ID) String() string { return groupName(id.Group) + "/" + id.fileName() }

func groupName(group uint32) string { return fmt.Sprintf("%08x", group) }

func (id ID) fileName() string {
	return fmt.Sprintf("%016x.%d.%d.%d.%d%s", id.Key, id.Term, id.N, id.Index, id.Size, suffix)
}

// Path is the file of a shard in a store's directory.
func Path(storeDir string, id ID) string { return filepath.Join(storeDir, folder, id.String()) }

func parseGroup(name string) (uint32, bool) {
	n, err := strconv.ParseUint(name, 16, 32)
	return uint32(n), err == nil && name == groupName(uint32(n))
}

// parseName accepts only what fileName writes.
func parseName(group uint32, name string) (ID, bool) {
	parts := strings.Split(strings.TrimSuffix(name, suffix), ".")
	if len(parts) != 5 {
		return ID{}, false
	}
	var n [5]uint64
	for i, base := range [5]int{16, 10, 10, 10, 10} {
		n[i], _ = strconv.ParseUint(parts[i], base, 64)
	}
	id := ID{Group: group, Key: n[0], Term: n[1], N: n[2], Index: uint8(n[3]), Size: uint32(n[4])}
	return id, id.CheckRange(0, int(id.Size)) == nil && id.fileName() == name
}

// CheckRange refuses a range that is empty or not within the shard, and an impossible size.
func (id ID) CheckRange(off int64, n int) error {
	if id.Size > maxBytes || off < 0 || n <= 0 || off > int64(id.Size)-int64(n) {
		return fmt.Errorf("shard %v: %d bytes at %d are out of range: %w", id, n, off, fs.ErrInvalid)
	}
	return nil
}

// fileBytes is the size of the shard's file.
func (id ID) fileBytes() int64 {
	size := int64(id.Size)
	return size + (size+pageData-1)/pageData*(pageBytes-pageData)
}

// driveBytes is the space that the file takes.
func (id ID) driveBytes() int64 { return (id.fileBytes() + pageBytes - 1) / pageBytes * pageBytes }

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// seed is the checksum of the ID.
func (id ID) seed() uint32 {
	b := make([]byte, 0, 33)
	b = binary.LittleEndian.AppendUint32(b, id.Group)
	for _, n := range [3]uint64{id.Key, id.Term, id.N} {
		b = binary.LittleEndian.AppendUint64(b, n)
	}
	b = binary.LittleEndian.AppendUint32(append(b, id.Index), id.Size)
	return crc32.Checksum(b, castagnoli)
}

func pageSum(seed uint32, page int64, data []byte) uint32 {
	return crc32.Update(seed+uint32(page), castagnoli, data)
}

// encode returns the contents of a shard's file.
func encode(id ID, data []byte) []byte {
	raw, seed := make([]byte, 0, id.fileBytes()), id.seed()
	for page := int64(0); len(data) > 0; page++ {
		n := min(len(data), pageData)
		raw = binary.LittleEndian.AppendUint32(append(raw, data[:n]...), pageSum(seed, page, data[:n]))
		data = data[n:]
	}
	return raw
}

// chunkPages is how many pages are read at once.
const chunkPages = 64

// chunks are aligned for direct reads.
var chunks = sync.Pool{New: func() any {
	b := make([]byte, (chunkPages+1)*pageBytes)
	b = b[-uintptr(unsafe.Pointer(&b[0]))&(pageBytes-1):]
	return (*[chunkPages * pageBytes]byte)(b)
}}

// readMode is how a file is read.
type readMode int

const (
	cached readMode = iota
	nowait          // fails with vfs.ErrWouldBlock unless the page cache has the bytes
	direct          // bypasses the page cache
)

// readPages reads a valid range of a shard into p, and verifies its pages.
func readPages(f vfs.File, id ID, seed uint32, p []byte, off int64, mode readMode) error {
	chunk := chunks.Get().(*[chunkPages * pageBytes]byte)
	defer chunks.Put(chunk)
	for len(p) > 0 {
		page := off / pageData
		pages := min((off+int64(len(p))-1)/pageData+1-page, chunkPages)
		raw := chunk[:min(pages*pageBytes, id.fileBytes()-page*pageBytes)]
		if err := readRaw(f, raw, page*pageBytes, mode); err != nil {
			return readError(id, err)
		}
		n, err := copyPages(id, seed, p, off, raw)
		if err != nil {
			return err
		}
		p, off = p[n:], off+int64(n)
	}
	return nil
}

// copyPages verifies pages, of which the first holds byte off of the shard, and copies from there.
func copyPages(id ID, seed uint32, p []byte, off int64, raw []byte) (n int, err error) {
	for page := off / pageData; len(raw) > 0; page++ {
		end := min(len(raw), pageBytes)
		data := raw[:end-4]
		if pageSum(seed, page, data) != binary.LittleEndian.Uint32(raw[end-4:]) {
			return 0, fmt.Errorf("shard %v: page %d fails its checksum: %w", id, page, ErrCorrupt)
		}
		n += copy(p[n:], data[off+int64(n)-page*pageData:])
		raw = raw[end:]
	}
	return n, nil
}

// readRaw fills raw, which begins a chunk.
func readRaw(f vfs.File, raw []byte, off int64, mode readMode) (err error) {
	var n int
	switch mode {
	case nowait:
		n, err = f.ReadNowait(raw, off)
	case direct:
		n, err = f.ReadDirect(raw[:(len(raw)+pageBytes-1)/pageBytes*pageBytes], off)
	default:
		n, err = f.ReadAt(raw, off)
	}
	switch {
	case n >= len(raw):
		return nil
	case err == nil:
		return io.EOF
	}
	return err
}

// readError tells a fault of the file from a fault of the process or the whole drive.
func readError(id ID, err error) error {
	switch {
	case err == vfs.ErrWouldBlock:
		return err
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("shard %v: %w", id, ErrMissing)
	case errors.Is(err, io.EOF):
		return fmt.Errorf("shard %v: its file is too short: %w", id, ErrCorrupt)
	case isDamage(err):
		return fmt.Errorf("shard %v: %w: %w", id, ErrCorrupt, err)
	}
	return fmt.Errorf("shard %v: %w", id, err)
}

// isDamage reports whether the drive or the file system could not read what it has stored.
func isDamage(err error) bool {
	return errors.Is(err, syscall.EIO) || errors.Is(err, syscall.EBADMSG) || errors.Is(err, syscall.EUCLEAN)
}

// ReadAt reads a range of a shard in a store's directory, and verifies it. It takes no lock and
// writes nothing.
func ReadAt(fsys vfs.FS, storeDir string, id ID, p []byte, off int64) error {
	return readOnce(vfs.ReadOnly(fsys), storeDir, id, p, off, cached)
}

func readOnce(fsys vfs.FS, storeDir string, id ID, p []byte, off int64, mode readMode) error {
	if err := id.CheckRange(off, len(p)); err != nil {
		return err
	}
	f, err := openShard(fsys, storeDir, id)
	if err != nil {
		return readError(id, err)
	}
	defer f.Close()
	return readPages(f, id, id.seed(), p, off, mode)
}

// Check verifies all shard files of a stopped store, and returns their number.
func Check(fsys vfs.FS, storeDir string, problem func(path string, err error)) (shards int) {
	list := func(dir string) []string {
		names, err := fsys.ReadDir(dir)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			problem(dir, err)
		}
		return names
	}
	var buf []byte
	root := filepath.Join(storeDir, folder)
	for _, name := range list(root) {
		dir := filepath.Join(root, name)
		group, ok := parseGroup(strings.TrimSuffix(name, asideSuffix))
		if !ok {
			problem(dir, errors.New("not a placement group's name"))
			continue
		}
		for _, name := range list(dir) {
			id, ok := parseName(group, name)
			if !ok {
				if !strings.HasSuffix(name, tempSuffix) { // the next listing removes those
					problem(filepath.Join(dir, name), errors.New("not a shard's name in a format that this program knows"))
				}
				continue
			}
			if shards++; buf == nil {
				buf = make([]byte, maxBytes)
			}
			if err := ReadAt(fsys, storeDir, id, buf[:id.Size], 0); err != nil {
				problem(filepath.Join(dir, name), err)
			}
		}
	}
	return shards
}
