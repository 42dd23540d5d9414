package simfs

import (
	"io/fs"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// dir is a directory: its names as they are and as they are on the disk.
type dir struct {
	names   map[string]*inode
	durable map[string]*inode
	pending []nameOp
}

// nameOp sets names (or removes them, for nil) in one step.
type nameOp struct {
	set map[string]*inode
}

func newDir() *dir { return &dir{names: map[string]*inode{}, durable: map[string]*inode{}} }

func (d *dir) do(set map[string]*inode) {
	d.pending = append(d.pending, nameOp{set})
	apply(d.names, set)
}

func apply(names, set map[string]*inode) {
	for n, i := range set {
		if i == nil {
			delete(names, n)
		} else {
			names[n] = i
		}
	}
}

func (d *dir) sync() {
	for _, op := range d.pending {
		apply(d.durable, op.set)
	}
	d.pending = nil
}

func (f *FS) lookup(name string) (*dir, string, *inode) {
	name = filepath.Clean(name)
	d := f.dirs[filepath.Dir(name)]
	if d == nil || name == "/" {
		return d, filepath.Base(name), nil
	}
	return d, filepath.Base(name), d.names[filepath.Base(name)]
}

// Open implements vfs.FS.
func (f *FS) Open(name string) (vfs.File, error) {
	if err := f.before("open", name); err != nil {
		return nil, err
	}
	defer f.mu.Unlock()
	_, _, i := f.lookup(name)
	switch {
	case i == nil:
		return nil, fail("open", name, fs.ErrNotExist)
	case i.isDir:
		return nil, fail("open", name, syscall.EISDIR)
	}
	i.opens++
	return &file{fs: f, i: i, name: name, told: i.failures}, nil
}

func (f *FS) newInode(op, name string) (*inode, error) {
	if f.inodesMax > 0 && f.inodes >= f.inodesMax {
		return nil, fail(op, name, syscall.ENOSPC)
	}
	f.inodes++
	return &inode{pages: map[int64]*page{}, xattr: map[string]string{}}, nil
}

// Create implements vfs.FS.
func (f *FS) Create(name string) (vfs.File, error) {
	if err := f.before("create", name); err != nil {
		return nil, err
	}
	defer f.mu.Unlock()
	d, base, i := f.lookup(name)
	if d == nil {
		return nil, fail("create", name, fs.ErrNotExist)
	}
	if i != nil {
		return nil, fail("create", name, fs.ErrExist)
	}
	i, err := f.newInode("create", name)
	if err != nil {
		return nil, err
	}
	i.links, i.opens = 1, 1
	d.do(map[string]*inode{base: i})
	return &file{fs: f, i: i, name: name}, nil
}

// CreateTemp implements vfs.FS.
func (f *FS) CreateTemp(name string) (vfs.File, error) {
	if err := f.before("create", name); err != nil {
		return nil, err
	}
	defer f.mu.Unlock()
	if f.dirs[filepath.Clean(name)] == nil {
		return nil, fail("create", name, fs.ErrNotExist)
	}
	i, err := f.newInode("create", name)
	if err != nil {
		return nil, err
	}
	i.opens = 1
	return &file{fs: f, i: i, name: name}, nil
}

// Link implements vfs.FS.
func (f *FS) Link(v vfs.File, name string) error {
	if err := f.before("link", name); err != nil {
		return err
	}
	defer f.mu.Unlock()
	d, base, i := f.lookup(name)
	if d == nil {
		return fail("link", name, fs.ErrNotExist)
	}
	if i != nil {
		return fail("link", name, fs.ErrExist)
	}
	h := v.(*file)
	h.i.links++
	h.name = name
	d.do(map[string]*inode{base: h.i})
	return nil
}

// Mkdir implements vfs.FS.
func (f *FS) Mkdir(name string) error {
	if err := f.before("mkdir", name); err != nil {
		return err
	}
	defer f.mu.Unlock()
	d, base, i := f.lookup(name)
	if d == nil {
		return fail("mkdir", name, fs.ErrNotExist)
	}
	if i != nil {
		return fail("mkdir", name, fs.ErrExist)
	}
	i, err := f.newInode("mkdir", name)
	if err != nil {
		return err
	}
	i.isDir, i.dir = true, newDir()
	d.do(map[string]*inode{base: i})
	f.dirs[filepath.Clean(name)] = i.dir
	return nil
}

// Remove implements vfs.FS.
func (f *FS) Remove(name string) error {
	if err := f.before("remove", name); err != nil {
		return err
	}
	defer f.mu.Unlock()
	d, base, i := f.lookup(name)
	if i == nil {
		return fail("remove", name, fs.ErrNotExist)
	}
	if i.isDir {
		if len(f.dirs[filepath.Clean(name)].names) > 0 {
			return fail("remove", name, syscall.ENOTEMPTY)
		}
		delete(f.dirs, filepath.Clean(name))
	}
	d.do(map[string]*inode{base: nil})
	i.links--
	f.collect(i)
	return nil
}

// collect gives back the space of a file that nobody can reach.
func (f *FS) collect(i *inode) {
	if i.links > 0 || i.opens > 0 {
		return
	}
	f.inodes--
	f.used -= i.ahead * pageSize
	i.ahead = 0
	for _, p := range i.pages {
		if !p.hole {
			f.used -= pageSize
			p.hole = true
		}
	}
}

// Rename implements vfs.FS, within one directory. A directory must have no subdirectories.
func (f *FS) Rename(old, new string) error {
	if err := f.before("rename", old); err != nil {
		return err
	}
	defer f.mu.Unlock()
	d, from, i := f.lookup(old)
	e, to, j := f.lookup(new)
	if i == nil || e != d {
		return fail("rename", old, fs.ErrNotExist)
	}
	d.do(map[string]*inode{from: nil, to: i})
	if i.isDir {
		f.dirs[filepath.Clean(new)] = f.dirs[filepath.Clean(old)]
		delete(f.dirs, filepath.Clean(old))
	}
	if j != nil {
		j.links--
		f.collect(j)
	}
	return nil
}

// Exchange implements vfs.Exchanger, within one directory.
func (f *FS) Exchange(a, b string) error {
	if err := f.before("rename", a); err != nil {
		return err
	}
	defer f.mu.Unlock()
	d, one, i := f.lookup(a)
	e, other, j := f.lookup(b)
	if i == nil || j == nil || e != d {
		return fail("exchange", a, fs.ErrNotExist)
	}
	d.do(map[string]*inode{one: j, other: i})
	return nil
}

// ReadDir implements vfs.FS.
func (f *FS) ReadDir(name string) ([]string, error) {
	if err := f.before("readdir", name); err != nil {
		return nil, err
	}
	defer f.mu.Unlock()
	d := f.dirs[filepath.Clean(name)]
	if d == nil {
		return nil, fail("readdir", name, fs.ErrNotExist)
	}
	return sortedKeys(d.names), nil
}

// SyncDir implements vfs.FS.
func (f *FS) SyncDir(name string) error {
	if err := f.before("syncdir", name); err != nil {
		return err
	}
	defer f.mu.Unlock()
	d := f.dirs[filepath.Clean(name)]
	if d == nil {
		return fail("syncdir", name, fs.ErrNotExist)
	}
	return f.syncing("syncdir", name, d.sync)
}

// SyncFS implements vfs.FS.
func (f *FS) SyncFS(name string) error {
	if err := f.before("syncfs", name); err != nil {
		return err
	}
	defer f.mu.Unlock()
	return f.syncing("syncfs", name, func() {
		for _, d := range f.dirs {
			for _, i := range d.names {
				f.writeOut(i)
			}
			d.sync()
		}
	})
}

func sortedKeys[V any](m map[string]V) []string {
	keys := make([]string, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	return keys
}
