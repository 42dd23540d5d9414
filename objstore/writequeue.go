package objstore

import (
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// A large write through the page cache spends most of its CPU time on fresh pages, and on writing
// them back. The write queue hands it to the drive instead, and does not wait (rule 31; bench
// seqwrite-128k). queuedfile.go makes such a write look like one that is in the page cache.
//
// The queue never makes a writer wait for the drive: while it is full or slow, writes take the page
// cache.

// queuedLate is the age of a write in flight from which the drive gets no more. A drive that hangs
// would block io_submit when its own queue is full.
const queuedLate = 100 * time.Millisecond

// writeQueue has a store's writes in flight.
type writeQueue struct {
	s          *Store
	starting   sync.Once
	kernel     vfs.WriteQueue // nil until the first large write, or if there can be none
	collecting ioMutex        // held across kernel.Collect, and until its result is entered

	mu     sync.Mutex    // guards what follows
	writes []queuedWrite // by slot
	idle   []int
	count  uint64 // of all writes so far
	off    bool   // it takes no more writes
}

// queuedWrite is a write in flight. Its file is nil if the slot is idle.
type queuedWrite struct {
	file   *queuedFile
	off    int64
	bytes  int
	number uint64
	began  time.Time
}

func (q *writeQueue) start() {
	s := q.s
	queuer, ok := s.cfg.FS.(vfs.WriteQueuer)
	depth := int(s.pendingMax() / vfs.WriteSlotBytes)
	if !ok || depth == 0 {
		return
	}
	kernel, err := doFor(s.disk.watch, callOpen, &s.cfg.Dir,
		func() (vfs.WriteQueue, error) { return queuer.NewWriteQueue(s.cfg.Dir, depth) }, vfs.WriteQueue.Close)
	if err != nil {
		s.log.Debug("direct writes are not available; using the page cache", "dir", s.cfg.Dir, "reason", err)
		return
	}
	q.kernel, q.writes = kernel, make([]queuedWrite, depth)
	for slot := range depth {
		q.idle = append(q.idle, depth-1-slot)
	}
}

// reserve takes the slots for a write. It returns nil if the write has to take the page cache.
func (q *writeQueue) reserve(f *queuedFile, off int64, bytes int) []int {
	if q.starting.Do(q.start); q.kernel == nil || q.s.sync.slow() {
		return nil
	}
	if q.collecting.tryLock() {
		q.collect(false)
		q.collecting.Unlock()
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	now, n := time.Now(), (bytes+vfs.WriteSlotBytes-1)/vfs.WriteSlotBytes
	late := func(w queuedWrite) bool { return w.file != nil && now.Sub(w.began) > queuedLate }
	if q.off || n > len(q.idle) || slices.ContainsFunc(q.writes, late) {
		return nil
	}
	slots := slices.Clone(q.idle[len(q.idle)-n:])
	q.idle = q.idle[:len(q.idle)-n]
	slices.Sort(slots) // neighbours in memory are one segment for the drive
	for i, slot := range slots {
		q.count++
		at := i * vfs.WriteSlotBytes
		q.writes[slot] = queuedWrite{f, off + int64(at), min(vfs.WriteSlotBytes, bytes-at), q.count, now}
	}
	f.inFlight.Add(int32(n))
	return slots
}

// release ends writes that have finished or were not submitted.
func (q *writeQueue) release(slots ...int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, slot := range slots {
		q.writes[slot].file.inFlight.Add(-1)
		q.writes[slot] = queuedWrite{}
	}
	q.idle = append(q.idle, slots...)
}

// newest is the number of the last write that has a slot.
func (q *writeQueue) newest() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.count
}

func (q *writeQueue) has(match func(queuedWrite) bool) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.ContainsFunc(q.writes, match)
}

// await returns when no write in flight matches, or with the error that ended the disk. All
// writes that match must have been submitted.
func (q *writeQueue) await(match func(queuedWrite) bool) error {
	for q.has(match) {
		select {
		case q.collecting <- struct{}{}:
		case <-q.s.disk.ended:
			return q.s.Err()
		}
		if q.has(match) {
			q.collect(true)
		}
		q.collecting.Unlock()
	}
	return nil
}

// collect enters the writes that have finished. The caller holds collecting. A write that failed
// ends the disk and keeps its slot, so that nobody who awaits it goes on.
func (q *writeQueue) collect(wait bool) {
	s := q.s
	if s.Err() != nil { // a detached call may still be in Collect
		return
	}
	var done []vfs.Completion
	var err error
	if wait {
		done, err = doFor(s.disk.watch, callWrite, &s.cfg.Dir, func() ([]vfs.Completion, error) { return q.kernel.Collect(nil, true) }, nil)
	} else {
		done, err = q.kernel.Collect(nil, false)
	}
	if err != nil {
		s.disk.fail("write", err)
	}
	for _, c := range done {
		q.mu.Lock()
		w := q.writes[c.Slot]
		q.mu.Unlock()
		if c.Bytes != w.bytes {
			if err := q.repeat(w, c); err != nil {
				s.disk.fail("write "+w.file.name, err)
				return
			}
		}
		q.release(c.Slot)
	}
}

// repeat writes through the page cache what the kernel did not write directly, unless the drive
// itself failed. The write was acknowledged, so it gets the reserve if there is no space, and then
// waits for space. The queue is not used again, since the cause may be a quota that it cannot see
// in advance.
func (q *writeQueue) repeat(w queuedWrite, c vfs.Completion) error {
	var cause error = syscall.ENOSPC // of a short write
	if c.Bytes < 0 {
		cause = syscall.Errno(-c.Bytes)
	}
	if !vfs.NoRoom(cause) && cause != syscall.EINVAL && !vfs.Shortage(cause) {
		return cause
	}
	s := q.s
	q.mu.Lock()
	if !q.off {
		s.log.Info("a direct write was refused; using the page cache until the next start", "dir", s.cfg.Dir, "reason", cause)
	}
	q.off = true
	q.mu.Unlock()
	write := func() error {
		_, err := w.file.watchedFile.WriteAt(q.kernel.Buffer(c.Slot)[:w.bytes], w.off)
		return err
	}
	err := write()
	if vfs.NoRoom(err) && s.giveUpReserve() {
		err = write()
	}
	if vfs.NoRoom(err) {
		err = s.disk.untilRoom("write "+w.file.name, err, write)
	}
	return err
}

// inFlight reports whether the drive may still be writing.
func (q *writeQueue) inFlight() bool { return q.has(func(w queuedWrite) bool { return w.file != nil }) }

// close ends the queue when the disk has ended, and returns once no write is in flight.
func (q *writeQueue) close() {
	if q.starting.Do(func() {}); q.kernel != nil {
		q.kernel.Close()
	}
}
