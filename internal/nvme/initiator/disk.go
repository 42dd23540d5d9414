package initiator

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/block"
)

// blindPause is how long a Disk that ignores ANA waits after a path error.
const blindPause = 20 * time.Millisecond

// Disk is a subsystem's namespace over all its paths. It reconnects each path until the target
// refuses the host; when all have, I/O fails with that refusal.
type Disk struct {
	commands
	cfg    Config
	ctx    context.Context
	cancel context.CancelCauseFunc
	paths  sync.WaitGroup

	mu      sync.Mutex
	live    []*Controller // by path; nil while it is down
	refused int           // paths
	next    int           // the path to try first
	size    uint64        // when a controller was last lost
	changed chan struct{}
}

// Open starts connecting to all addresses, and does not wait.
func Open(cfg Config, addrs ...string) *Disk {
	d := &Disk{cfg: cfg.withDefaults(), live: make([]*Controller, len(addrs)), changed: make(chan struct{})}
	d.commands.do = d.do
	d.ctx, d.cancel = context.WithCancelCause(context.Background())
	for i, addr := range addrs {
		d.paths.Go(func() { d.keep(i, addr) })
	}
	return d
}

// keep keeps a controller on one path.
func (d *Disk) keep(i int, addr string) {
	for again := true; again; again = sleep(d.ctx, d.cfg.Reconnect) {
		c, err := connect(d.ctx, d.cfg, addr, func() { d.change(func() {}) })
		if errors.Is(err, fs.ErrPermission) {
			d.change(func() {
				if d.refused++; d.refused == len(d.live) {
					d.cancel(err)
				}
			})
			return
		}
		if err != nil {
			continue
		}
		d.change(func() { d.live[i] = c })
		select {
		case <-c.Done():
		case <-d.ctx.Done():
		}
		c.Close()
		d.change(func() { d.live[i], d.size = nil, c.Size() })
	}
}

func (d *Disk) change(f func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f()
	close(d.changed)
	d.changed = make(chan struct{})
}

// Close ends all controllers. Commands that are under way fail.
func (d *Disk) Close() error {
	d.cancel(net.ErrClosed)
	d.paths.Wait()
	return nil
}

// Disconnect shuts the connected paths down, and closes the disk.
func (d *Disk) Disconnect() {
	for _, c := range d.Controllers() {
		if c != nil {
			c.Disconnect()
		}
	}
	d.Close()
}

// Controllers returns the controller of each address, or nil for a path that is down.
func (d *Disk) Controllers() []*Controller {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.live)
}

// Size is the largest size that a path reports, in bytes. It is 0 until one has connected.
func (d *Disk) Size() (size uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, c := range d.live {
		if c != nil {
			size = max(size, c.Size())
		}
	}
	if size == 0 {
		return d.size
	}
	return size
}

// pick returns a path for a request, or a channel that is closed when there may be one. As in
// Linux, a path that has not yet learnt of the disk's growth is not used for the new range.
func (d *Disk) pick(r *block.Request) (*Controller, <-chan struct{}) {
	size := d.Size()
	d.mu.Lock()
	defer d.mu.Unlock()
	for range d.live {
		c := d.live[d.next]
		d.next = (d.next + 1) % len(d.live)
		if c != nil && c.Err() == nil && (d.cfg.IgnoreANA || c.Optimized()) && c.Size() >= min(size, r.Offset+r.Length) {
			return c, nil
		}
	}
	return nil, d.changed
}

func (d *Disk) do(ctx context.Context, r *block.Request) error {
	for ctx.Err() == nil && d.ctx.Err() == nil {
		c, changed := d.pick(r)
		if c == nil {
			select {
			case <-changed:
			case <-ctx.Done():
			case <-d.ctx.Done():
			}
			continue
		}
		if err := c.do(ctx, r); !errors.Is(err, ErrPath) {
			return err
		}
		if d.cfg.IgnoreANA {
			sleep(ctx, blindPause)
		}
	}
	return errors.Join(context.Cause(ctx), context.Cause(d.ctx))
}
