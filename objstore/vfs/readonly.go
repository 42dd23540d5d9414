package vfs

import (
	"errors"
	"io"
	"io/fs"
	"syscall"

	"golang.org/x/sys/unix"
)

// ReadOnly returns a view of a file system that cannot change it. Every call that would write fails
// with syscall.EROFS. On OS it needs no permission to write, and works on a read-only mount.
func ReadOnly(under FS) FS { return readOnlyFS{under} }

type readOnlyFS struct{ under FS }

// sharer is an FS that can open and lock files without permission to write.
type sharer interface {
	openRead(name string) (File, error)
	lockShared(name string) (io.Closer, error)
}

func (r readOnlyFS) Open(name string) (File, error) {
	open := r.under.Open
	if s, ok := r.under.(sharer); ok {
		open = s.openRead
	}
	f, err := open(name)
	if err != nil {
		return nil, err
	}
	return readOnlyFile{f, name}, nil
}

// Lock fails while a writer holds the lock, and keeps writers out. On OS, readers share the lock.
func (r readOnlyFS) Lock(name string) (io.Closer, error) {
	if s, ok := r.under.(sharer); ok {
		return s.lockShared(name)
	}
	return r.under.Lock(name)
}

func (r readOnlyFS) ReadDir(name string) ([]string, error) { return r.under.ReadDir(name) }
func (r readOnlyFS) Statfs(name string) (Stat, error)      { return r.under.Statfs(name) }

func (readOnlyFS) Create(name string) (File, error)    { return nil, refused("create", name) }
func (readOnlyFS) CreateTemp(dir string) (File, error) { return nil, refused("create", dir) }
func (readOnlyFS) Link(_ File, name string) error      { return refused("link", name) }
func (readOnlyFS) Mkdir(name string) error             { return refused("mkdir", name) }
func (readOnlyFS) Remove(name string) error            { return refused("remove", name) }
func (readOnlyFS) Rename(old, _ string) error          { return refused("rename", old) }
func (readOnlyFS) SyncDir(name string) error           { return refused("fsync", name) }
func (readOnlyFS) SyncFS(name string) error            { return refused("syncfs", name) }

func refused(op, name string) error { return pathError(op, name, syscall.EROFS) }

// readOnlyFile names each method that it passes on. It does not embed File, so that a method which
// is added to File cannot write through it by accident.
type readOnlyFile struct {
	f    File
	name string
}

func (r readOnlyFile) ReadAt(p []byte, off int64) (int, error)     { return r.f.ReadAt(p, off) }
func (r readOnlyFile) ReadNowait(p []byte, off int64) (int, error) { return r.f.ReadNowait(p, off) }
func (r readOnlyFile) ReadDirect(p []byte, off int64) (int, error) { return r.f.ReadDirect(p, off) }
func (r readOnlyFile) WillRead(off, n int64) error                 { return r.f.WillRead(off, n) }
func (r readOnlyFile) Forget(off, n int64) error                   { return r.f.Forget(off, n) }
func (r readOnlyFile) Size() (int64, error)                        { return r.f.Size() }
func (r readOnlyFile) GetXattr(name string) (string, error)        { return r.f.GetXattr(name) }
func (r readOnlyFile) Close() error                                { return r.f.Close() }

func (r readOnlyFile) WriteAt([]byte, int64) (int, error) { return 0, refused("write", r.name) }
func (r readOnlyFile) Datasync() error                    { return refused("fdatasync", r.name) }
func (r readOnlyFile) StartWriteBack() error              { return refused("write back", r.name) }
func (r readOnlyFile) WriteBackError() error              { return refused("write back", r.name) }
func (r readOnlyFile) Punch(_, _ int64) error             { return refused("punch", r.name) }
func (r readOnlyFile) Allocate(_, _ int64) error          { return refused("allocate", r.name) }
func (r readOnlyFile) SetXattr(_, _ string) error         { return refused("setxattr", r.name) }

func (OS) openRead(name string) (File, error) { return asFile(openOS(name, unix.O_RDONLY, 0)) }

// lockShared does not create the lock's file. If the file is missing, no process holds the lock.
func (OS) lockShared(name string) (io.Closer, error) {
	f, err := openOS(name, unix.O_RDONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return io.NopCloser(nil), nil
	}
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(f.fd, unix.LOCK_SH|unix.LOCK_NB); err != nil {
		f.Close()
		return nil, pathError("flock", name, err)
	}
	return f, nil
}
