package objstore

import (
	"io"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// watchedFS is a file system whose calls are watched.
type watchedFS struct {
	vfs.FS
	w *watch
}

func (f watchedFS) Open(name string) (vfs.File, error) {
	return f.file(callOpen, name, func() (vfs.File, error) { return f.FS.Open(name) })
}

func (f watchedFS) Create(name string) (vfs.File, error) {
	return f.file(callCreate, name, func() (vfs.File, error) { return f.FS.Create(name) })
}

func (f watchedFS) CreateTemp(dir string) (vfs.File, error) {
	return f.file(callCreate, dir, func() (vfs.File, error) { return f.FS.CreateTemp(dir) })
}

func (f watchedFS) file(c diskCall, name string, open func() (vfs.File, error)) (vfs.File, error) {
	h, err := doFor(f.w, c, &name, open, func(h vfs.File) { h.Close() })
	if err != nil {
		return nil, err
	}
	file := &watchedFile{File: h, w: f.w, name: name}
	f.w.open.add(descriptor{file})
	return file, nil
}

// descriptor closes a file at once.
type descriptor struct{ h *watchedFile }

func (d descriptor) Close() error {
	if d.h.w.failed.Load() {
		d.h.File.Forget(0, 0)
	}
	return d.h.File.Close()
}

func (f watchedFS) Mkdir(name string) error {
	return f.w.do(callMkdir, name, func() error { return f.FS.Mkdir(name) })
}

func (f watchedFS) Remove(name string) error {
	return f.w.do(callRemove, name, func() error { return f.FS.Remove(name) })
}

func (f watchedFS) Rename(old, new string) error {
	return f.w.do(callRename, old, func() error { return f.FS.Rename(old, new) })
}

// ReadDir watches each piece of a directory as a call of its own: on a healthy hard drive, a large
// one takes minutes.
func (f watchedFS) ReadDir(name string) (names []string, err error) {
	opener, ok := f.FS.(vfs.DirOpener)
	if !ok {
		return doFor(f.w, callReadDir, &name, func() ([]string, error) { return f.FS.ReadDir(name) }, nil)
	}
	dir, err := doFor(f.w, callOpen, &name, func() (vfs.DirReader, error) { return opener.OpenDir(name) }, func(d vfs.DirReader) { d.Close() })
	if err != nil {
		return nil, err
	}
	f.w.open.add(dir)
	for err == nil {
		var piece []string
		piece, err = doFor(f.w, callReadDir, &name, dir.Next, nil)
		names = append(names, piece...)
	}
	// A detached call may outlive the drive, and needs its descriptor until it returns.
	if !f.w.failed.Load() {
		f.w.open.close(dir)
	}
	if err != io.EOF {
		return nil, err
	}
	slices.Sort(names)
	return names, nil
}

// Stamp implements vfs.Stamper.
func (f watchedFS) Stamp(dir string) (uint64, error) {
	return doFor(f.w, callOpen, &dir, func() (uint64, error) { return vfs.Stamp(f.FS, dir) }, nil)
}

func (f watchedFS) SyncDir(name string) error {
	return f.w.do(callSyncDir, name, func() error { return f.orByLock(f.FS.SyncDir(name)) })
}

func (f watchedFS) SyncFS(name string) error {
	defer f.w.timers.syncs.done(time.Now(), nil)
	return f.w.do(callSyncFS, name, func() error { return f.orByLock(f.FS.SyncFS(name)) })
}

// orByLock syncs the whole file system through the store's lock if a directory could not be opened.
// Waiting might not help: written files stay open until they are synced.
func (f watchedFS) orByLock(err error) error {
	if s := f.w.store; s != nil && vfs.Shortage(err) {
		if lock, ok := s.lock.(vfs.FSSyncer); ok {
			return lock.SyncFS()
		}
	}
	return err
}

func (f watchedFS) Statfs(name string) (vfs.Stat, error) {
	return doFor(f.w, callStatfs, &name, func() (vfs.Stat, error) { return f.FS.Statfs(name) }, nil)
}

func (f watchedFS) Lock(name string) (io.Closer, error) {
	return doFor(f.w, callLock, &name, func() (io.Closer, error) { return f.FS.Lock(name) }, func(c io.Closer) { c.Close() })
}

// watchedFile is an open file whose calls are watched.
type watchedFile struct {
	vfs.File
	w    *watch
	name string
}

// do makes a call on the file.
func (h *watchedFile) do(c diskCall, f func() error) error {
	_, err := h.count(c, func() (int64, error) { return 0, f() })
	return err
}

func (h *watchedFile) count(c diskCall, f func() (int64, error)) (int64, error) {
	return doFor(h.w, c, &h.name, f, nil)
}

// Close leaves the files of a failed drive to closeFiles: a call that was given up may still use
// the descriptor.
func (h *watchedFile) Close() error {
	if h.w.failed.Load() {
		return nil
	}
	return h.w.do(callClose, h.name, func() error { return h.w.open.close(descriptor{h}) })
}

func (h *watchedFile) ReadAt(p []byte, off int64) (int, error) {
	return h.read(p, off, vfs.File.ReadAt)
}

// hitsTrusted is the number of hits in a row after which the next read is expected to hit.
const hitsTrusted = 4096

// ReadNowait runs in goroutines that serve all drives, such as a connection's reader. A miss starts
// readahead, which may wait for the drive (vfs/nowait.go), so the page cache is probed first. That
// is a second system call, so it is left out while the drive is idle and all reads are hits.
func (h *watchedFile) ReadNowait(p []byte, off int64) (int, error) {
	w := h.w
	if w.failed.Load() {
		return 0, vfs.ErrWouldBlock
	}
	trusted := w.hits.Load() >= hitsTrusted
	if (!trusted || w.busy.Load() > 0) && vfs.Misses(h.File, off, int64(len(p))) {
		w.hits.Store(0)
		return 0, vfs.ErrWouldBlock
	}
	s := w.enter(callReadCached, &h.name)
	n, err := h.File.ReadNowait(p, off)
	s.leave()
	if err != nil {
		w.hits.Store(0)
	} else if !trusted {
		w.hits.Add(1)
	}
	return n, err
}

func (h *watchedFile) ReadDirect(p []byte, off int64) (int, error) {
	return h.read(p, off, vfs.File.ReadDirect)
}

func (h *watchedFile) read(p []byte, off int64, read func(vfs.File, []byte, int64) (int, error)) (n int, err error) {
	began := time.Now()
	again := true
	if s := h.w.inPlace(callRead, &h.name); s != nil {
		n, err = read(h.File, p, off)
		s.leave()
		if again = false; err != nil {
			again, err = h.w.judge(callRead, h.name, err, 0)
		}
	}
	if again {
		n, err = h.readDetached(p, off, read)
	}
	h.w.timers.reads.done(began, err)
	return n, err
}

// readDetached reads into memory of its own: what comes late must not land in what is somebody
// else's by then.
func (h *watchedFile) readDetached(p []byte, off int64, read func(vfs.File, []byte, int64) (int, error)) (int, error) {
	b := alignedBuffer(len(p))
	n, err := h.count(callRead, func() (int64, error) {
		n, err := read(h.File, b, off)
		return int64(n), err
	})
	return copy(p, b[:n]), err
}

func (h *watchedFile) WriteAt(p []byte, off int64) (int, error) {
	return h.write(h.w.inPlace(callWrite, &h.name), p, off)
}

// write writes in place if it is given the call's slot.
func (h *watchedFile) write(s *watchSlot, p []byte, off int64) (int, error) {
	if s != nil {
		n, err := h.File.WriteAt(p, off)
		s.leave()
		if !vfs.Shortage(err) {
			return n, err
		}
	}
	n, err := h.count(callWrite, func() (int64, error) {
		n, err := h.File.WriteAt(p, off)
		return int64(n), err
	})
	return int(n), err
}

func (h *watchedFile) Datasync() error {
	defer h.w.timers.syncs.done(time.Now(), nil)
	return h.do(callSync, h.File.Datasync)
}

func (h *watchedFile) StartWriteBack() error { return h.do(callWriteBehind, h.File.StartWriteBack) }

func (h *watchedFile) WriteBackError() error { return h.do(callWriteBack, h.File.WriteBackError) }

func (h *watchedFile) WillRead(off, n int64) error {
	return h.do(callWillRead, func() error { return h.File.WillRead(off, n) })
}

func (h *watchedFile) Forget(off, n int64) error {
	return h.do(callForget, func() error { return h.File.Forget(off, n) })
}

func (h *watchedFile) Punch(off, n int64) error {
	return h.do(callPunch, func() error { return h.File.Punch(off, n) })
}

func (h *watchedFile) Allocate(off, n int64) error {
	return h.do(callAllocate, func() error { return h.File.Allocate(off, n) })
}

// AllocateAhead implements vfs.AheadAllocator.
func (h *watchedFile) AllocateAhead(upto int64) error {
	return h.do(callAllocate, func() error { return vfs.AllocateAhead(h.File, upto) })
}

// WriteInPlace implements vfs.InPlacer.
func (h *watchedFile) WriteInPlace() { vfs.WriteInPlace(h.File) }

func (h *watchedFile) Size() (int64, error) { return h.count(callSize, h.File.Size) }

func (h *watchedFile) SetXattr(name, value string) error {
	return h.do(callSetXattr, func() error { return h.File.SetXattr(name, value) })
}

func (h *watchedFile) GetXattr(name string) (string, error) {
	v := new(string) // its own, if it comes late
	err := h.do(callGetXattr, func() (err error) {
		*v, err = h.File.GetXattr(name)
		return err
	})
	if err != nil {
		return "", err
	}
	return *v, nil
}
