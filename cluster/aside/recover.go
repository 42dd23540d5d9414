package aside

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Disk is a VDI that is open for writing, without its key.
type Disk interface {
	io.ReaderAt
	io.WriterAt
	ZeroAt(off, n int64) error
	Size() int64
	Flush() error
}

// Recovery writes blocks that were set aside to a working VDI, as its guest would. So snapshots do
// not change, and backups and mirrors see ordinary writes.
type Recovery struct {
	Map   *state.Map
	VDI   *state.VDI
	Disk  Disk
	Files fs.FS // a drive's directory of such files
	// Report is called after each object, with bytes of the VDI. It may be nil.
	Report func(done, total uint64)

	Written  int // blocks that could not be read, and were replaced
	Readable int // blocks that were left alone, because the VDI can read them
	// Corrupt has an error for each file that was skipped.
	Corrupt []error
}

// Run replaces only blocks whose reads fail, so it can be interrupted and repeated.
func (r *Recovery) Run() error {
	entries, err := fs.ReadDir(r.Files, ".")
	if err != nil {
		return err
	}
	files := map[objstore.Key][]string{}
	for _, e := range entries {
		if key, ok := keyOf(e.Name()); ok && key.Root() == r.VDI.Root {
			files[key] = append(files[key], e.Name())
		}
	}
	for i, key := range slices.Sorted(maps.Keys(files)) {
		blocks := r.newest(key, files[key])
		for _, index := range slices.Sorted(maps.Keys(blocks)) {
			off := int64(key.Index())*objstore.ObjectSize + int64(index)*objstore.BlockSize
			if err := r.replace(off, blocks[index].data); err != nil {
				return fmt.Errorf("at offset %d: %w", off, err)
			}
		}
		if r.Report != nil {
			r.Report(uint64(i+1)*objstore.ObjectSize, uint64(len(files))*objstore.ObjectSize)
		}
	}
	return r.Disk.Flush()
}

// version is one of the contents that were set aside for a block.
type version struct {
	gen, lsn uint64
	data     []byte
}

// newest chooses, for each block of an object, the last version in the VDI's own history.
func (r *Recovery) newest(key objstore.Key, names []string) map[uint16]version {
	owns, chosen := r.history(), map[uint16]version{}
	for _, name := range names {
		data, err := fs.ReadFile(r.Files, name)
		var l *Layer
		if err == nil {
			l, err = Parse(data)
		}
		if err != nil {
			r.Corrupt = append(r.Corrupt, fmt.Errorf("%s: %w", name, err))
			continue
		}
		if l.Cluster != r.Map.Cluster || l.Key != key || l.RootGen != r.VDI.RootGen {
			continue
		}
		for _, b := range l.Blocks {
			was, has := chosen[b.Index]
			if owns(b.Disk, l.Vid, l.Gen) && (!has || cmp.Or(cmp.Compare(l.Gen, was.gen), cmp.Compare(l.LSN, was.lsn)) > 0) {
				chosen[b.Index] = version{l.Gen, l.LSN, b.Data}
			}
		}
	}
	return chosen
}

// history returns a test of whether the VDI descends from a layer of a disk. If the map has
// forgotten the disk, that is assumed unless the family has other VDIs, whose data it might be.
func (r *Recovery) history() func(disk uint64, vid objstore.Vid, gen uint64) bool {
	last, alone := map[uint64]uint64{}, true
	for _, v := range r.Map.VDIs {
		if v.Root == r.VDI.Root {
			last[v.Disk], alone = 0, alone && (v.Name == r.VDI.Name || v.Dead())
		}
	}
	chain := map[objstore.Vid]bool{}
	for v := r.VDI; v != nil; v = r.Map.VDI(v.Parent) {
		last[v.Disk], chain[v.Vid] = max(last[v.Disk], v.Gen), true
	}
	return func(disk uint64, vid objstore.Vid, gen uint64) bool {
		if v := r.Map.VDI(vid); v != nil && v.Gen == gen && v.Disk == disk && !chain[vid] {
			return false // of a VDI that shares the identity
		}
		upTo, known := last[disk]
		return gen <= upTo || !known && alone
	}
}

func (r *Recovery) replace(off int64, data []byte) error {
	n := min(objstore.BlockSize, r.Disk.Size()-off)
	if n <= 0 {
		return nil
	}
	_, err := r.Disk.ReadAt(make([]byte, n), off)
	switch {
	case err == nil:
		r.Readable++
		return nil
	case !errors.Is(err, syscall.EIO):
		return err
	case data == nil:
		err = r.Disk.ZeroAt(off, n)
	default:
		_, err = r.Disk.WriteAt(data[:n], off)
	}
	if err == nil {
		r.Written++
	}
	return err
}
