package initiator

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/nvme/internal/proto"
)

var errTimeout = errors.New("a command timed out")

// Controller is one path to a subsystem. It does not reconnect, and repeats no command.
type Controller struct {
	commands
	cfg      Config
	addr     string
	id       uint16
	onChange func() // the ANA state or the size may have changed

	admin     *queue
	io        []*queue
	nextQueue atomic.Uint32

	size      atomic.Uint64
	optimized atomic.Bool
	recheck   chan struct{} // asks for the ANA log

	ctx     context.Context // ends when the controller is given up
	cancel  context.CancelCauseFunc
	readers sync.WaitGroup
	workers sync.WaitGroup
	done    chan struct{} // closed when all connections are, and before any command fails

	mu     sync.Mutex
	queues []*queue
}

// Connect creates a controller at an address. If the host is refused, the error wraps
// fs.ErrPermission. The controller outlives ctx.
func Connect(ctx context.Context, cfg Config, addr string) (*Controller, error) {
	return connect(ctx, cfg, addr, func() {})
}

func connect(ctx context.Context, cfg Config, addr string, onChange func()) (*Controller, error) {
	c := newController(cfg, addr, onChange)
	defer context.AfterFunc(ctx, func() { c.giveUp(context.Cause(ctx)) })()
	err := c.enable()
	if err == nil {
		c.workers.Go(c.keepAlive)
		err = c.setUp()
	}
	if err != nil {
		c.Close()
		return nil, fmt.Errorf("connect to %s at %s: %w", cfg.Subsystem, addr, err)
	}
	c.workers.Go(c.followEvents)
	c.workers.Go(c.followANA)
	return c, nil
}

func newController(cfg Config, addr string, onChange func()) *Controller {
	c := &Controller{cfg: cfg.withDefaults(), addr: addr, id: proto.AnyController, onChange: onChange,
		recheck: make(chan struct{}, 1), done: make(chan struct{})}
	c.commands.do = c.do
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	c.workers.Go(c.tearDown)
	return c
}

// giveUp ends the controller. It does not wait.
func (c *Controller) giveUp(why error) { c.cancel(fmt.Errorf("%w: %s: %v", ErrPath, c.addr, why)) }

// tearDown fails the commands only after all connections are closed. So the event request is never
// renewed after a command was given up.
func (c *Controller) tearDown() {
	<-c.ctx.Done()
	queues := c.allQueues()
	for _, q := range queues {
		q.conn.Close()
	}
	c.readers.Wait()
	close(c.done)
	for _, q := range queues {
		q.fail(c.Err())
	}
}

func (c *Controller) allQueues() []*queue {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.queues)
}

// Close gives the controller up, and waits for its goroutines.
func (c *Controller) Close() error {
	c.giveUp(net.ErrClosed)
	c.workers.Wait()
	return nil
}

// Disconnect shuts the controller down, as `nvme disconnect` does, and closes it. Unlike Linux, it
// sends the command first, so the target may close the connections before it has answered.
func (c *Controller) Disconnect() {
	_, _ = c.admin.fabrics(proto.PropertySet, nil, nil, 0, proto.PropConfig, 1<<14|proto.ConfigEnable)
	c.Close()
}

// Done is closed when the controller has been given up.
func (c *Controller) Done() <-chan struct{} { return c.done }

// Err says why the controller was given up, or is nil.
func (c *Controller) Err() error { return context.Cause(c.ctx) }

// Size is the namespace's, in bytes.
func (c *Controller) Size() uint64 { return c.size.Load() }

// Optimized reports whether the path is usable, as far as the host knows.
func (c *Controller) Optimized() bool { return c.optimized.Load() && c.ctx.Err() == nil }

func (c *Controller) keepAlive() {
	for sleep(c.ctx, c.cfg.KeepAlive/2) {
		if _, err := c.admin.do(proto.NewCommand(proto.OpKeepAlive, 0), nil, nil, c.cfg.KeepAlive); err != nil {
			c.giveUp(err)
		}
		if slices.ContainsFunc(c.allQueues(), (*queue).overdue) {
			c.giveUp(errTimeout)
		}
	}
}

// sleep reports false if ctx has ended.
func sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// followEvents keeps one event request at the target.
func (c *Controller) followEvents() {
	for c.ctx.Err() == nil {
		event, err := c.admin.do(proto.NewCommand(proto.OpEvent, 0), nil, nil, 0)
		switch {
		case err != nil:
			c.giveUp(err)
		case event == proto.EventANA:
			c.checkANA()
		case event == proto.EventNamespace:
			_ = c.readSize() // after "try again", the target sends another event
			c.onChange()
		}
	}
}

// doubt takes the path out of use until the ANA log has been read.
func (c *Controller) doubt() {
	c.optimized.Store(false)
	c.checkANA()
}

func (c *Controller) checkANA() {
	select {
	case c.recheck <- struct{}{}:
	default:
	}
}

func (c *Controller) followANA() {
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-c.recheck:
		}
		if err := c.readANA(c.cfg.IOTimeout); err != nil {
			c.giveUp(err)
		}
		c.onChange()
	}
}

func (c *Controller) readANA(timeout time.Duration) error {
	log := make([]byte, 52)
	if err := c.readLog(proto.LogANA, log, 0, timeout); err != nil {
		return err
	}
	c.optimized.Store(log[32] == proto.ANAOptimized)
	return nil
}

func (c *Controller) readLog(id uint32, p []byte, offset int, timeout time.Duration) error {
	cmd := proto.NewCommand(proto.OpGetLog, 0, uint32(len(p)/4-1)<<16|id, 0, uint32(offset))
	_, err := c.admin.do(cmd, nil, p, timeout)
	return err
}

func (c *Controller) identify(what, namespace uint32) ([]byte, error) {
	p := make([]byte, proto.IdentifyLen)
	_, err := c.admin.do(proto.NewCommand(proto.OpIdentify, namespace, what), nil, p, c.cfg.IOTimeout)
	return p, err
}
