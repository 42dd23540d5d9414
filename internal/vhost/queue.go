package vhost

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/block"
	"github.com/sheepdog-go/sheepdog/internal/vhost/internal/proto"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

const (
	// pushBytes ends a batch early, so that its data is still in the processor's cache when it is
	// sent.
	pushBytes = 256 << 10
	// heldMax bounds the bytes of a connection's submitted requests. Beyond it, each queue can
	// still have one.
	heldMax = 16 << 20
	// fullPause is the time between two attempts of a request that found no space.
	fullPause = time.Second
)

// queueState says what a queue does with requests.
//
//	running ──▶ stopping ──▶ abandoned
//	   └─────────────────────────▲
type queueState uint8

const (
	running   queueState = iota
	stopping             // it takes no new ones, and finishes the others
	abandoned            // it no longer accesses the guest's memory
)

// queue is a running ring. Its goroutine submits requests, and the device's goroutines answer them.
//
//	available ring ─▶ ready ─▶ submitted ─▶ used ring
//	                   ▲ ▲        │ │
//	                   │ └────────┘ │ the next part
//	                   └─── full ◀──┘ no space (V6)
type queue struct {
	c           *conn
	index       int
	features    uint64
	kick        *os.File
	call, fault *notifier
	stop        chan struct{} // closed when it is no longer running
	stopped     chan struct{} // closed when run has returned

	mu sync.Mutex // guards what follows, and all access to the guest's memory
	ledger
	state     queueState
	broken    error // why it takes no requests
	memory    *memory
	dirty     dirtyLog
	requests  []*request // by head
	inherited []uint16   // heads that the last server left unanswered
	ready     []*request
	full      []*request
	taken     int    // requests that hold memory
	submitted int    // of those
	starved   bool   // it waits for heldMax
	changed   bool   // it has changed the disk
	signalled uint16 // the used index at the last Flush
}

func newQueue(c *conn, index int, v *vring) (*queue, error) {
	q := &queue{c: c, index: index, features: c.features, kick: v.kick, call: &v.call, fault: &v.fault,
		stop: make(chan struct{}), stopped: make(chan struct{}), dirty: c.activeLog(), requests: make([]*request, v.size)}
	var err error
	if q.marks, err = c.inflight.marksOf(index); err != nil {
		return nil, err
	}
	if q.ring, err = mapRing(c.memory, v.layout); err != nil {
		return nil, err
	}
	q.memory = c.memory.hold()
	// The last server may have been killed before it logged or signalled an answer.
	q.access(nil, func() {
		q.inherited = q.resume()
		q.dirty.mark(q.ring.used.guest, len(q.ring.used.bytes))
	})
	q.signalled = q.used
	q.call.signal()
	return q, nil
}

// run submits requests until the queue has stopped.
func (q *queue) run() {
	defer close(q.stopped)
	if !q.awaitDisk() {
		return
	}
	device := q.c.disk.NewDevice()
	var batch []*request
	// The kick is never read: Go's poller is edge-triggered, and each kick is an edge.
	serve := func(uintptr) (over bool) {
		for {
			batch, over = q.collect(batch[:0])
			if len(batch) == 0 {
				q.Flush()
				return over
			}
			for _, r := range batch {
				device.Submit(&r.Request)
			}
			device.Push()
			q.Flush()
		}
	}
	poller, err := q.kick.SyscallConn()
	for err == nil {
		if err = poller.Read(serve); err == nil {
			q.flushDisk(device)
			return
		}
		if errors.Is(err, os.ErrDeadlineExceeded) { // see wake
			err = q.kick.SetReadDeadline(time.Time{})
		}
	}
	q.c.cancel(fmt.Errorf("wait for the kick of queue %d: %w", q.index, err))
}

// wake has run look for work.
func (q *queue) wake() { _ = q.kick.SetReadDeadline(past) }

// hasWork says that run has something to do of which no kick tells it.
func (q *queue) hasWork() bool {
	return len(q.ready) > 0 || q.starved || q.state == stopping && q.taken == 0
}

// awaitDisk returns false if the queue ends without needing the disk.
func (q *queue) awaitDisk() bool {
	stop := q.stop
	if len(q.inherited) > 0 {
		stop = nil
	}
	select {
	case <-q.c.opened:
		return true
	case <-stop:
	case <-q.c.ctx.Done():
	}
	return false
}

// collect appends the requests that can be submitted now. over says that none will follow.
func (q *queue) collect(batch []*request) (_ []*request, over bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for bytes := int64(0); q.state != abandoned && bytes < pushBytes; {
		if q.starved = q.submitted > 0 && q.c.held.Load() >= heldMax; q.starved {
			break
		}
		if len(q.ready) == 0 && !q.takeNext() {
			break
		}
		if len(q.ready) == 0 { // it was answered at once
			if bytes += block.RequestCost; bytes >= pushBytes {
				q.wake() // the batch may be empty
			}
			continue
		}
		r := q.ready[0]
		q.ready = slices.Delete(q.ready, 0, 1)
		if !q.access(r, r.prepare) {
			continue
		}
		q.submitted++
		q.changed = q.changed || r.Op != block.Read && r.Op != block.Flush
		q.c.held.Add(r.cost)
		q.c.atDevice.Add(1)
		batch, bytes = append(batch, r), bytes+r.cost
	}
	drained := q.taken == 0 && (len(q.inherited) == 0 || q.broken != nil)
	return batch, q.state == abandoned || q.state == stopping && drained
}

// takeNext takes one request from the guest, and reports whether there was one.
func (q *queue) takeNext() bool {
	if q.broken != nil {
		return false
	}
	var r *request
	err := guard(func() (err error) {
		if r, err = q.read(); r == nil {
			return err
		}
		if len(q.inherited) > 0 {
			q.inherited = q.inherited[1:]
		} else {
			q.take(r.head)
		}
		q.taken++
		r.memory, r.began = q.memory.hold(), time.Now()
		if status := r.parse(); status != forDevice {
			r.answer(status)
		} else {
			q.ready = append(q.ready, r)
		}
		return nil
	})
	if err != nil {
		q.fail(r, err)
	}
	return r != nil && err == nil
}

// read returns the next request with its checked descriptors, or nil if there is none.
func (q *queue) read() (*request, error) {
	var head uint16
	switch {
	case len(q.inherited) > 0:
		head = q.inherited[0]
	case q.state != running:
		return nil, nil
	default:
		offered := q.offered()
		if offered == 0 {
			return nil, nil
		}
		if head = q.ring.waiting(q.next); offered > q.ring.size || head >= q.ring.size {
			return nil, fmt.Errorf("%d requests are offered, the first at %d, in a ring of %d", offered, head, q.ring.size)
		}
	}
	if q.requests[head] == nil {
		q.requests[head] = &request{q: q, head: head}
	}
	r := q.requests[head]
	if r.memory != nil {
		return nil, fmt.Errorf("request %d is offered again before its answer", head)
	}
	if err := r.walk(q.ring, q.memory, head); err != nil {
		return nil, err
	}
	if err := r.check(); err != nil {
		return nil, err
	}
	return r, nil
}

// offered counts the guest's new requests. If it returns 0, the guest kicks for the next one.
func (q *queue) offered() uint16 {
	if n := q.ring.availIndex() - q.next; n > 0 || q.features&proto.FeatureEventIndex == 0 {
		return n
	}
	q.ring.wantKick(q.next, q.dirty)
	return q.ring.availIndex() - q.next
}

// access calls f, which accesses the guest's memory for a request or for none. It returns false
// after a fault.
func (q *queue) access(r *request, f func()) bool {
	err := guard(func() error { f(); return nil })
	if err != nil {
		q.fail(r, err)
	}
	return err == nil
}

// fail keeps the queue from taking more requests (V2). r, unless nil, gets no answer.
func (q *queue) fail(r *request, err error) {
	if r != nil {
		r.release()
	}
	if q.broken == nil && q.c.mayLog() { // not here: the log may block
		go q.c.log.Error("stopped a queue of the guest", "queue", q.index, "err", err, "next", "reset the device, or restart the guest")
	}
	q.broken = err
	q.fault.signal()
}

// retryLater holds a request until there is space (V6).
func (q *queue) retryLater(r *request, err error) {
	if q.c.mayLog() {
		go q.c.log.Warn("a request of the guest is waiting", "err", err, "next", "see `sheep status --all`")
	}
	if q.full = append(q.full, r); len(q.full) > 1 {
		return
	}
	time.AfterFunc(fullPause, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.ready, q.full = append(q.ready, q.full...), nil
		q.wake()
	})
}

// Flush implements block.Flusher: it interrupts the guest, if that wants it.
func (q *queue) Flush() {
	wanted := false
	q.mu.Lock()
	if q.state != abandoned && q.signalled != q.used {
		q.access(nil, func() { wanted = q.ring.wantsInterrupt(q.signalled, q.used, q.features&proto.FeatureEventIndex != 0) })
		q.signalled = q.used
	}
	q.mu.Unlock()
	if wanted {
		q.call.signal()
	}
}

// update changes the guest's memory and the dirty log. A hypervisor replaces a region in two steps.
// Between them the ring keeps its old mapping, and a request for the region waits.
func (q *queue) update(m *memory, log dirtyLog) {
	q.mu.Lock()
	defer q.mu.Unlock()
	old := q.memory
	q.memory, q.dirty = m.hold(), log
	old.release()
	if moved, err := mapRing(m, q.ring.layout); err == nil {
		q.ring.memory.release()
		q.ring = moved
	}
	if errors.Is(q.broken, errUnmapped) {
		q.broken = nil
		q.wake()
	}
}

func (q *queue) beginStop() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.state == running {
		q.state = stopping
		close(q.stop)
		q.wake()
	}
}

// awaitStop returns nil when all requests that were taken are answered and flushed.
func (q *queue) awaitStop() error {
	select {
	case <-q.stopped:
	case <-q.c.ctx.Done():
	}
	return context.Cause(q.c.ctx)
}

// flushDisk makes the queue's changes durable, since the guest may continue on another host (V5).
func (q *queue) flushDisk(device block.Device) {
	if !q.changed || q.c.gone.Load() {
		return
	}
	done := make(ownFlush, 1)
	flush := func() error {
		device.Submit(&block.Request{Op: block.Flush, From: done})
		device.Push()
		return <-done
	}
	err := flush()
	for errors.Is(err, syscall.ENOSPC) && wait.Sleep(q.c.ctx, fullPause) == nil {
		err = flush()
	}
	if err != nil {
		q.c.lostFlush.Store(true)
		q.c.log.Error("cannot flush the disk of a stopped guest", "err", err, "next", "check the guest's file systems")
	}
}

// ownFlush takes the outcome of flushDisk.
type ownFlush chan error

func (f ownFlush) Queue(err error) block.Flusher {
	f <- err
	return f
}

func (ownFlush) Flush() {}

// abandon ends all access to the guest's memory. Unanswered requests keep their marks.
func (q *queue) abandon() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.state = abandoned
	for _, r := range q.requests {
		if r != nil {
			r.release()
		}
	}
	q.ring.memory.release()
	q.memory.release()
	q.wake()
}
