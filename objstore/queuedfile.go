package objstore

import (
	"math"
	"sync/atomic"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// queuedFile is an object's file, which may have writes in the write queue. Every call that could
// tell them from finished writes waits for them first (rule 31).
//
// A read through the page cache waits for all writes of the file, and none begins during it. The
// kernel's readahead could otherwise cache the old bytes of a write in flight.
type queuedFile struct {
	*watchedFile
	queue    *writeQueue
	inFlight atomic.Int32 // slots of the queue
	readers  atomic.Int32 // reads through the page cache in progress

	changing ioMutex      // held by a call that may change the size, and until a write is submitted
	size     atomic.Int64 // the file has at least this size
}

// queueWrite hands a run of slots to the drive. It returns how many bytes at the beginning were
// taken. The caller writes the rest with WriteAt, and has the next sync cover the file.
func (f *queuedFile) queueWrite(p []byte, slot uint32) int {
	f.changing.Lock()
	defer f.changing.Unlock()
	q, off := f.queue, int64(slot)*BlockSize
	if f.awaitRange(off, int64(len(p))) != nil {
		return 0
	}
	slots := q.reserve(f, off, len(p))
	if slots == nil {
		return 0
	}
	var taken int64
	if f.readers.Load() == 0 && f.extend(off) {
		var err error
		taken, err = f.count(callWrite, func() (int64, error) { return int64(q.kernel.Submit(slots, f.File, p, off)), nil })
		if err != nil { // the disk has ended, and the call may still use the slots
			return 0
		}
	}
	q.release(slots[taken:]...)
	return min(len(p), int(taken)*vfs.WriteSlotBytes)
}

// extend grows the file, with a hole, to the end of the chunk that holds an offset. No write should
// extend a file: the kernel carries out such a direct write synchronously, and XFS allocates blocks
// behind a buffered one, which stay allocated when the file grows past them (rule 3).
func (f *queuedFile) extend(off int64) bool {
	const chunkBytes = chunkSlots * BlockSize
	size := (off/chunkBytes + 1) * chunkBytes
	if f.size.Load() >= size {
		return true
	}
	t, ok := f.File.(vfs.Truncater)
	has, err := f.Size()
	if !ok || err != nil || has < size && f.do(callAllocate, func() error { return t.Truncate(size) }) != nil {
		return false
	}
	f.size.Store(max(has, size))
	return true
}

// Size saves extend a call later.
func (f *queuedFile) Size() (int64, error) {
	size, err := f.watchedFile.Size()
	if err == nil {
		f.size.CompareAndSwap(0, size)
	}
	return size, err
}

// awaitRange waits for the writes in flight that overlap a range. The caller holds changing.
func (f *queuedFile) awaitRange(off, n int64) error {
	if f.inFlight.Load() == 0 {
		return nil
	}
	return f.queue.await(func(w queuedWrite) bool { return w.file == f && w.off < off+n && off < w.off+int64(w.bytes) })
}

// await waits for the writes that were queued before the call.
func (f *queuedFile) await() error {
	if f.inFlight.Load() == 0 {
		return nil
	}
	f.changing.Lock()
	newest := f.queue.newest()
	f.changing.Unlock()
	return f.queue.await(func(w queuedWrite) bool { return w.file == f && w.number <= newest })
}

func (f *queuedFile) ReadAt(p []byte, off int64) (int, error) {
	f.readers.Add(1)
	defer f.readers.Add(-1)
	if err := f.await(); err != nil {
		return 0, err
	}
	return f.watchedFile.ReadAt(p, off)
}

func (f *queuedFile) ReadNowait(p []byte, off int64) (int, error) {
	f.readers.Add(1)
	defer f.readers.Add(-1)
	if f.inFlight.Load() > 0 {
		return 0, vfs.ErrWouldBlock
	}
	return f.watchedFile.ReadNowait(p, off)
}

func (f *queuedFile) WillRead(off, n int64) error {
	f.readers.Add(1)
	defer f.readers.Add(-1)
	if f.inFlight.Load() > 0 {
		return nil
	}
	return f.watchedFile.WillRead(off, n)
}

func (f *queuedFile) ReadDirect(p []byte, off int64) (int, error) {
	if err := f.await(); err != nil {
		return 0, err
	}
	return f.watchedFile.ReadDirect(p, off)
}

func (f *queuedFile) WriteAt(p []byte, off int64) (int, error) {
	f.changing.Lock()
	defer f.changing.Unlock()
	if err := f.awaitRange(off, int64(len(p))); err != nil {
		return 0, err
	}
	f.extend(off) // if that fails, the write extends the file or reports the reason
	return f.watchedFile.WriteAt(p, off)
}

func (f *queuedFile) Punch(off, n int64) error { return f.change(f.watchedFile.Punch, off, n) }

func (f *queuedFile) Allocate(off, n int64) error { return f.change(f.watchedFile.Allocate, off, n) }

// change makes a call that changes the file's extents. The kernel waits for all writes in flight
// there, too.
func (f *queuedFile) change(call func(off, n int64) error, off, n int64) error {
	f.changing.Lock()
	defer f.changing.Unlock()
	if err := f.awaitRange(0, math.MaxInt64); err != nil {
		return err
	}
	return call(off, n)
}

func (f *queuedFile) Datasync() error {
	if err := f.await(); err != nil {
		return err
	}
	return f.watchedFile.Datasync()
}
