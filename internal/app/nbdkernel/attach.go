package nbdkernel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/nbd"
)

// Attachment is one device that this process serves.
//
//	Attach ─► attached ─► Run ─┬─ a connection ended ─► join again ─► attached
//	                           ├─ the disk has another size ─► renew ─► attached
//	                           ├─ somebody detached it ─► quiet ─► end
//	                           └─ told to stop ─► detach, unless it is in use ─► quiet ─► end
type Attachment struct {
	cfg     Config
	kernel  Kernel
	server  *nbd.Server
	exports *watched
	view    *view
	lock    *holder
	index   int
	device  Device          // as the kernel showed it when this process began to serve it
	ready   <-chan struct{} // see Ready
	export  Export          // as the newest connection found it
	size    uint64          // as the kernel knows it
	conns   []*net.UnixConn // the server's halves
	gone    bool            // the device was detached

	lastJoin time.Time     // when connections were replaced last
	pause    time.Duration // before the next ones are
}

// Attach makes the device, or joins one that an earlier process left behind. server must serve w.
func Attach(ctx context.Context, k Kernel, server *nbd.Server, w *Watched, cfg Config) (*Attachment, error) {
	if err := cfg.complete(); err != nil {
		return nil, err
	}
	v, err := openView(cfg.root)
	if err != nil {
		return nil, err
	}
	v.holdDir, v.closeTime = cfg.HoldDir, cfg.closeTime
	a := &Attachment{cfg: cfg, kernel: k, server: server, exports: w, view: v, index: cfg.Device}
	if a.index == AnyDevice {
		a.index = a.orphan()
	}
	if a.index != AnyDevice {
		if err := a.take(ctx, false); err != nil {
			a.Release()
			return nil, err
		}
	}
	if err := a.begin(ctx); err != nil {
		a.Release()
		return nil, err
	}
	return a, nil
}

// Index is the device's number.
func (a *Attachment) Index() int { return a.index }

// Size is how many bytes the disk had when the device was attached, or joined.
func (a *Attachment) Size() uint64 { return a.size }

// Ready is closed when the device's partitions have their nodes. The kernel reads the disk for
// that, so Run has to run meanwhile.
func (a *Attachment) Ready() <-chan struct{} { return a.ready }

// Detached says that the device is gone, and does not wait for another process.
func (a *Attachment) Detached() bool { return a.gone }

// Fail has Detach report that the disk did not close well. It comes before Release.
func (a *Attachment) Fail(why error) { a.lock.fail(why) }

// Release lets another process serve the device. It comes after Run.
func (a *Attachment) Release() {
	if a.lock != nil {
		a.lock.release()
	}
	a.view.close()
}

// take gets the right to serve the device. It waits for the last server of a device that is
// detached, or that this process has just connected: that server is about to end.
func (a *Attachment) take(ctx context.Context, connected bool) (err error) {
	for began := time.Now(); ; {
		if a.lock, err = hold(a.cfg.HoldDir, a.index); !errors.Is(err, errServed) {
			return err
		}
		limit := a.cfg.closeTime // Served has the lock for a moment, too
		if d, attached := a.view.look(a.index); connected || !attached || d.Detached {
			limit = a.cfg.OpenTimeout
		}
		if time.Since(began) > limit || wait.Sleep(ctx, pollInterval) != nil {
			return err
		}
	}
}

// orphan is a device with our backend that no process serves; AnyDevice: there is none.
func (a *Attachment) orphan() int {
	for _, d := range a.view.list() {
		if busy, _ := served(a.cfg.HoldDir, d.Index); !busy && !d.Detached && d.Backend == a.cfg.Backend {
			return d.Index
		}
	}
	return AnyDevice
}

// begin attaches the device, or joins it.
func (a *Attachment) begin(ctx context.Context) error {
	d, attached := a.view.look(a.index)
	switch {
	case !attached:
		return a.connect(ctx)
	case !d.Detached && d.Backend == a.cfg.Backend:
		if err := a.resume(ctx, d); !errors.Is(err, errDetached) {
			return err
		}
		markDetached(a.cfg.HoldDir, d)
		return stillOpen(d, a.view.users(a.index))
	}
	// Other programs return from their detach while udev still has the device.
	switch by, gone := a.view.awaitGone(ctx, d, a.cfg.closeTime); {
	case gone:
		return a.connect(ctx)
	case d.Detached:
		return stillOpen(d, by)
	}
	return alreadyAttached(d)
}

func alreadyAttached(d Device) error {
	return fmt.Errorf("%s is already attached to %s; sheep-nbd -d %[1]s detaches it", DeviceName(d.Index), cmp.Or(d.Backend, "something else"))
}

func stillOpen(d Device, by users) error {
	return fmt.Errorf("%s is not attached, but still in use by %s; %s, or choose a free device with -c /dev/nbd", DeviceName(d.Index), by, by.wayOut())
}

// resume serves a device that an earlier process has left.
func (a *Attachment) resume(ctx context.Context, d Device) error {
	// The device keeps what it was made with. Another sector would break the file system that is
	// mounted from it.
	if n := a.lock.connections; n > 0 {
		a.cfg.Connections = n
	}
	if d.BlockSize != a.cfg.BlockSize {
		a.cfg.Logger.Info("the device keeps its block size", "device", DeviceName(a.index), "block-size", d.BlockSize, "asked-for", a.cfg.BlockSize)
		a.cfg.BlockSize = d.BlockSize
	}
	ready := make(chan struct{})
	close(ready)
	a.device, a.size, a.ready = d, d.Size, ready
	a.cfg.Taken(a.index, true)
	ctx, cancel := context.WithTimeout(ctx, a.cfg.OpenTimeout)
	defer cancel()
	err := a.join(ctx)
	if err == nil {
		err = a.lock.write(a.cfg.Backend, a.cfg.Connections)
		a.cfg.Logger.Info("resumed serving a device that was already attached", "device", DeviceName(a.index), "backend", d.Backend)
	}
	return err
}

// connect attaches a free device.
func (a *Attachment) connect(ctx context.Context) error {
	socks, err := a.dial(a.cfg.Connections)
	defer closeFiles(socks)
	if err != nil {
		return err
	}
	if a.cfg.Connections > 1 && a.export.Flags&flagMultiConn == 0 {
		return fmt.Errorf("%d connections: this export allows one", a.cfg.Connections)
	}
	a.size = a.export.Size
	index, err := a.connectWhenClosed(ctx, a.request(socks, a.size))
	if err != nil {
		return err
	}
	if a.index == AnyDevice {
		a.index = index
		err = a.take(ctx, true)
	}
	if err == nil {
		err = a.lock.write(a.cfg.Backend, a.cfg.Connections)
	}
	if err != nil {
		return errors.Join(err, a.kernel.Disconnect(index)) // nobody can use it yet
	}
	unmark(a.cfg.HoldDir, index)
	a.device, _ = a.view.look(index)
	a.cfg.Taken(index, false)
	a.ready = a.view.rescan(index)
	return nil
}

// connectWhenClosed waits until nobody has the free device open, as udev has after a detach and
// after the module is loaded.
func (a *Attachment) connectWhenClosed(ctx context.Context, r *Request) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, a.cfg.OpenTimeout)
	defer cancel()
	for delay := retryFirst; ; delay = min(2*delay, retryMost) {
		index, err := a.kernel.Connect(a.index, r)
		switch {
		case err == nil:
			return index, nil
		case !errors.Is(err, syscall.EBUSY) || a.index == AnyDevice:
			return 0, fmt.Errorf("attach %s: %w", a.name(), err)
		}
		d, attached := a.view.look(a.index)
		if attached {
			return 0, alreadyAttached(d)
		}
		if wait.Sleep(ctx, delay) != nil {
			return 0, stillOpen(d, a.view.users(a.index))
		}
	}
}

func (a *Attachment) name() string {
	if a.index == AnyDevice {
		return "a free device"
	}
	return DeviceName(a.index)
}

// Run serves the device until it is detached or ctx ends. A value from resized is the size that the
// disk has now.
func (a *Attachment) Run(ctx context.Context, resized <-chan uint64) error {
	for {
		var err error
		var settled <-chan time.Time
		if a.export.Size != a.size {
			settled = time.After(settleTime)
		}
		select {
		case <-ctx.Done():
			return a.Leave()
		case <-settled:
			err = a.tell(ctx)
		case <-a.exports.ended:
			a.slowDown(ctx)
			err = a.join(ctx)
		case size := <-resized:
			err = a.renew(ctx, size, resized)
		}
		switch {
		case errors.Is(err, errDetached):
			a.cfg.Logger.Info("detached by another process", "device", DeviceName(a.index))
			markDetached(a.cfg.HoldDir, a.device)
			a.gone = true
			return a.quiet()
		case err != nil && ctx.Err() == nil:
			return err
		}
	}
}
