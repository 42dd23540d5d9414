package objstore

import (
	"sync"
	"sync/atomic"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// readQueue moves the reads that coldread.go chooses to the kernel and back. One goroutine submits
// them, and another collects them. The first may hang with the drive. The second never does, so it
// can fail the reads in flight when the drive is given up.
type readQueue struct {
	s       *Store
	kernel  vfs.ReadQueue
	reads   [coldDepth]ColdRead
	started chan int // slots to submit; it has room for all
	seen    [1 << coldSeenBits]atomic.Uint32

	mu     sync.Mutex // guards what follows; taken after a group's
	idle   []*ColdRead
	closed bool
}

// runReadQueue makes the queue, and runs it until the disk ends.
func (s *Store) runReadQueue() {
	queuer, ok := s.cfg.FS.(vfs.ReadQueuer)
	if !ok {
		return
	}
	kernel, err := queuer.NewReadQueue(s.cfg.Dir, coldDepth)
	if err != nil {
		s.log.Info("asynchronous reads are not available; using threads", "dir", s.cfg.Dir, "reason", err)
		return
	}
	q := &readQueue{s: s, kernel: kernel, started: make(chan int, coldDepth)}
	const bufBytes = coldBlocksMax * BlockSize
	buffers := alignedBuffer(coldDepth * bufBytes)
	for i := range q.reads {
		q.reads[i] = ColdRead{queue: q, slot: i, buf: buffers[i*bufBytes:][:bufBytes]}
		q.idle = append(q.idle, &q.reads[i])
	}
	go q.submitLoop()
	go q.collectLoop()
	s.cold.queue.Store(q)
	<-s.disk.ended
	kernel.Interrupt()
}

// take returns an idle read, or nil.
func (q *readQueue) take() *ColdRead {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed || len(q.idle) == 0 {
		return nil
	}
	r := q.idle[len(q.idle)-1]
	q.idle = q.idle[:len(q.idle)-1]
	return r
}

func (q *readQueue) free(reads []*ColdRead) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, r := range reads {
		r.Tag, r.dst, r.file = nil, nil, nil
	}
	q.idle = append(q.idle, reads...)
}

// submitLoop submits all reads that wait with one call.
func (q *readQueue) submitLoop() {
	defer q.kernel.Close()
	var slots []int
	for {
		select {
		case slot := <-q.started:
			slots = append(slots[:0], slot)
		case <-q.s.disk.ended:
			return
		}
		for len(q.started) > 0 {
			slots = append(slots, <-q.started)
		}
		var refused []vfs.Completion
		for _, slot := range slots[q.kernel.Submit(slots):] {
			refused = append(refused, vfs.Completion{Slot: slot, Bytes: -1})
		}
		q.finish(refused, nil)
	}
}

func (q *readQueue) collectLoop() {
	done, scratch := make([]vfs.Completion, 0, coldDepth), make([]*ColdRead, 0, coldDepth)
	for {
		var err error
		if done, err = q.kernel.Wait(done[:0]); err != nil {
			break
		}
		q.finish(done, scratch)
	}
	q.mu.Lock()
	q.closed = true
	q.mu.Unlock()
	for slot := range q.reads {
		done = append(done, vfs.Completion{Slot: slot, Bytes: -1})
	}
	q.finish(done, scratch)
}

// finish reports those of the reads that are still in flight. It collects them in reads.
func (q *readQueue) finish(done []vfs.Completion, reads []*ColdRead) {
	var reader ColdReader
	q.mu.Lock()
	for _, c := range done {
		if r := &q.reads[c.Slot]; r.reader != nil {
			done[len(reads)] = c
			reads, reader, r.reader = append(reads, r), r.reader, nil
		}
	}
	q.mu.Unlock()
	if reader == nil {
		return
	}
	for i, r := range reads {
		r.watch.leave()
		q.s.disk.watch.timers.reads.done(r.began, nil) // a failed one is repeated the ordinary way
		r.file.release()
		r.OK = r.verify(done[i])
	}
	reader.ColdReadsDone(reads)
	q.free(reads)
}
