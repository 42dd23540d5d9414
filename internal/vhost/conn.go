package vhost

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/vhost/internal/proto"
)

// queuesMax is all that a message can name. QEMU asks for one queue for each virtual processor.
const queuesMax = 256

// messagesAhead is more than a hypervisor sends without waiting for a reply.
const messagesAhead = 8 * queuesMax

// past is a deadline that interrupts a wait.
var past = time.Unix(1, 0)

// conn is a hypervisor's connection.
type conn struct {
	srv    *Server
	log    *slog.Logger
	nc     *net.UnixConn
	ctx    context.Context // ends when the guest's memory must no longer be accessed
	cancel context.CancelCauseFunc

	// These belong to the goroutine serve.
	features uint64
	memory   *memory
	dirty    dirtyLog
	inflight inflight
	rings    [queuesMax]*vring
	channel  notifier // for messages to the hypervisor
	told     uint64   // the size that the hypervisor knows
	greeted  bool     // the hypervisor has begun the connection with the handshake
	parted   bool     // see Peer.Parted

	opening
	rewind    rewind
	atDevice  sync.WaitGroup // submitted requests, and the goroutines that submit
	held      atomic.Int64   // bytes of the submitted requests
	gone      atomic.Bool    // block.Request.Gone
	lostFlush atomic.Bool    // a flush of our own failed, so the guest's next one must
	lastLog   atomic.Int64   // when a failed request was logged, in Unix seconds
}

// vring is what the hypervisor has said about a ring.
type vring struct {
	layout
	kick        *os.File // nil: the ring is stopped
	enabled     bool
	base        uint16 // the next request, while it does not run
	ran         bool   // on this connection
	left        uint16 // the used index at its last stop
	call, fault notifier
	running     *queue
}

func newConn(s *Server, nc *net.UnixConn) *conn {
	c := &conn{srv: s, log: s.cfg.Logger, nc: nc, memory: newMemory(nil)}
	c.tried, c.opened = make(chan struct{}), make(chan struct{})
	c.ctx, c.cancel = context.WithCancelCause(context.WithValue(s.cut, peerKey{}, Peer{c}))
	return c
}

func (c *conn) serve() {
	messages := make(chan *proto.Message, messagesAhead)
	go c.read(messages)
	context.AfterFunc(c.ctx, func() { c.nc.SetDeadline(past) })
	c.cancel(c.control(messages))
	err := context.Cause(c.ctx)
	if !errors.Is(err, io.EOF) && !errors.Is(err, context.Canceled) && !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, errRefused) {
		c.log.Warn("a vhost-user connection failed", "err", err, "next", "check the options of the guest's vhost-user-blk device")
	}
	// A hypervisor that gives up a reconnect has neither asked for the size nor run a ring.
	used := c.told != 0 || slices.ContainsFunc(c.rings[:], func(r *vring) bool { return r != nil && r.ran })
	c.parted = errors.Is(err, io.EOF) && !c.runs() && used
	c.end()
	for m := range messages {
		m.CloseFDs()
	}
}

// read notices the hypervisor's end even while a message waits for the disk.
func (c *conn) read(messages chan<- *proto.Message) {
	defer close(messages)
	for {
		m, err := proto.Read(c.nc)
		if err != nil {
			c.cancel(err)
			return
		}
		messages <- m
	}
}

// control handles messages until the connection or the server ends.
func (c *conn) control(messages <-chan *proto.Message) error {
	tick := time.NewTicker(sizeInterval)
	defer tick.Stop()
	for opened := c.opened; ; {
		select {
		case m, ok := <-messages:
			if !ok {
				return nil
			}
			if err := c.handle(m); err != nil {
				return err
			}
		case <-opened:
			opened = nil
			c.sign()
		case <-tick.C:
			c.reportSize()
		case <-c.srv.closing.Done():
			c.eachQueue((*queue).beginStop)
			c.eachQueue(func(q *queue) { _ = q.awaitStop() })
			return nil
		case <-c.ctx.Done():
			return nil
		}
	}
}

// unaware says that the hypervisor starts rings as if this were its last connection. It will never
// send the guest's memory, not even on a new connection. Its messages are still answered, so that
// the guest can migrate with its pending requests.
func (c *conn) unaware() bool {
	return !c.greeted && len(c.memory.regions) == 0 && slices.ContainsFunc(c.rings[:], func(r *vring) bool { return r != nil && r.kick != nil })
}

func (c *conn) eachQueue(f func(*queue)) {
	for _, r := range c.rings {
		if r != nil && r.running != nil {
			f(r.running)
		}
	}
}

// end leaves the guest's memory at once, since a successor may be using it. The disk stays open
// until the submitted requests are done, which keeps the next connection from overtaking them (V4).
func (c *conn) end() {
	c.gone.Store(true)
	c.eachQueue((*queue).abandon)
	c.memory.release()
	unmap(c.dirty)
	unmap(c.inflight)
	if c.srv.closing.Err() == nil { // else no successor shall start before the last flush
		c.nc.Close()
	}
	c.atDevice.Wait()
	c.closeDisk()
	c.nc.Close()
	c.channel.set(-1)
	for _, r := range c.rings {
		if r != nil {
			r.setKick(nil)
			r.call.set(-1)
			r.fault.set(-1)
		}
	}
}

// ring returns the ring with an index that a message names.
func (c *conn) ring(index uint32) (*vring, error) {
	if index >= queuesMax {
		return nil, fmt.Errorf("queue %d: there are %d", index, queuesMax)
	}
	if c.rings[index] == nil {
		c.rings[index] = new(vring)
	}
	return c.rings[index], nil
}

// startRings starts the rings that have all they need.
func (c *conn) startRings() error {
	if c.features&proto.FeatureLogAll != 0 && c.dirty == nil {
		return nil
	}
	if c.unaware() {
		if c.mayLog() {
			c.log.Error("the guest's disk hangs: QEMU has missed this server's restart, as version 7.2 does while a guest is suspended",
				"next", "give the guest a new QEMU: migrate it, or save and restore it")
		}
		return nil
	}
	for i, r := range c.rings {
		if r == nil || r.running != nil || r.kick == nil || !r.enabled && c.features&proto.FeatureProtocol != 0 {
			continue
		}
		q, err := newQueue(c, i, r)
		if err != nil {
			return fmt.Errorf("start queue %d: %w", i, err)
		}
		c.checkRewind(q)
		c.beginOpen()
		r.running = q
		c.atDevice.Go(q.run)
	}
	return nil
}

// stop returns when the ring's requests are answered and flushed (V5).
func (r *vring) stop() error {
	q := r.running
	if q == nil {
		return nil
	}
	q.beginStop()
	if err := q.awaitStop(); err != nil {
		return err
	}
	q.abandon()
	r.base, r.running = q.next, nil
	r.ran, r.left = true, q.used
	return nil
}

func (r *vring) setKick(f *os.File) {
	if r.kick != nil {
		r.kick.Close()
	}
	r.kick = f
}

// activeLog is the dirty log, or nil if the guest is not migrating.
func (c *conn) activeLog() dirtyLog {
	if c.features&proto.FeatureLogAll == 0 {
		return nil
	}
	return c.dirty
}

// updateQueues gives the running queues the current memory and dirty log.
func (c *conn) updateQueues() {
	c.eachQueue(func(q *queue) { q.update(c.memory, c.activeLog()) })
}
