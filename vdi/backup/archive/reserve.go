package archive

import (
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// A merge needs space before it frees any, so a directory that runs full could never be thinned out
// again. When space runs low, a Dir therefore sets some aside in a file, which only merges use.
const (
	reserveFile = ".reserve"
	// These are parts of the file system's size.
	reserveBelow = 5  // the file is made when less than a fifth is free
	reserveMax   = 20 // and takes at most a twentieth
)

// keepReserve makes the reserve large enough to merge any two of these incremental backups. It is a
// precaution, so errors are ignored.
func (d *Dir) keepReserve(points []*Point) {
	var fs unix.Statfs_t
	if unix.Statfs(d.path, &fs) != nil {
		return
	}
	name, want, has := filepath.Join(d.path, reserveFile), int64(0), int64(0)
	if info, err := os.Stat(name); err == nil {
		has = info.Size()
	}
	size, free := int64(fs.Blocks)*int64(fs.Bsize), int64(fs.Bavail)*int64(fs.Bsize)+has
	if free >= size/reserveBelow {
		d.useReserve()
		return
	}
	for _, p := range points {
		if !p.Head.First() {
			want = max(want, 2*p.Bytes)
		}
	}
	if want = min(want, size/reserveMax, free); want <= has {
		return
	}
	if f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE, 0o600); err == nil {
		unix.Fallocate(int(f.Fd()), 0, 0, want)
		f.Close()
	}
}

// useReserve frees the reserve, and reports whether there was one.
func (d *Dir) useReserve() bool { return os.Remove(filepath.Join(d.path, reserveFile)) == nil }
