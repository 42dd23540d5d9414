package objstore

import (
	"runtime"
	"slices"
	"sync"

	"github.com/sheepdog-go/sheepdog/objstore/shard"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// readQueue moves the reads that coldread.go chooses to the kernel and back. One goroutine submits
// them, and another collects them. The first may hang with the drive. The second never does, so it
// can fail the reads in flight when the drive is given up.
type readQueue struct {
	s       *Store
	kernel  vfs.ReadQueue
	reads   [coldDepth]ColdRead
	started chan int  // slots to submit; it has room for all
	heat    *readHeat // of the store

	submitting sync.WaitGroup // calls of ColdRead.Start

	mu     sync.Mutex // guards what follows; taken after a group's
	idle   []*ColdRead
	closed bool
}

// runReadQueues makes the queues, and runs them until the disk ends. One collector ends below the
// speed of one NVMe drive, so there is a queue for every four processors, as there is a lane.
func (s *Store) runReadQueues() {
	queuer, ok := s.cfg.FS.(vfs.ReadQueuer)
	if !ok {
		return
	}
	var queues []*readQueue
	heat := new(readHeat)
	for range min(max(runtime.GOMAXPROCS(0)/4, 1), readQueuesMax) {
		kernel, err := queuer.NewReadQueue(s.cfg.Dir, coldDepth)
		if err != nil {
			s.log.Info("asynchronous reads are not available; using threads", "dir", s.cfg.Dir, "reason", err)
			break
		}
		defer kernel.Interrupt()
		s.cold.blind.Store(!kernel.SeesCache())
		queues = append(queues, s.startReadQueue(kernel, heat))
	}
	if len(queues) > 0 {
		s.cold.queues.Store(&queues)
		<-s.disk.ended
	}
}

// readQueuesMax bounds a drive's queues, which have 7 MiB of buffers each.
const readQueuesMax = 4

func (s *Store) startReadQueue(kernel vfs.ReadQueue, heat *readHeat) *readQueue {
	q := &readQueue{s: s, kernel: kernel, started: make(chan int, coldDepth), heat: heat}
	buffers := vfs.HugeBuffer((coldLarge*coldBlocksMax + (coldDepth-coldLarge)*coldBlocksSmall) * BlockSize)
	for i := range q.reads {
		n := coldBlocksSmall * BlockSize
		if i < coldLarge {
			n = coldBlocksMax * BlockSize
		}
		q.reads[i] = ColdRead{queue: q, slot: i, buf: buffers[:n]}
		q.idle, buffers = append(q.idle, &q.reads[i]), buffers[n:]
	}
	go q.submitLoop()
	go q.collectLoop()
	return q
}

// take returns an idle read with a buffer for so many bytes, or nil.
func (q *readQueue) take(bytes int) *ColdRead {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i, r := range slices.Backward(q.idle) {
		if len(r.buf) >= bytes && !q.closed {
			q.idle = slices.Delete(q.idle, i, i+1)
			return r
		}
	}
	return nil
}

// stop refuses further reads.
func (q *readQueue) stop() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
}

func (q *readQueue) free(reads []*ColdRead) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, r := range reads {
		r.Tag, r.dst, r.file, r.span = nil, nil, nil, shard.Span{}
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
			q.stop()
			q.submitting.Wait()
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
	q.stop()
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
		r.releaseFile()
		r.OK = r.verify(done[i])
	}
	reader.ColdReadsDone(reads)
	q.free(reads)
}
