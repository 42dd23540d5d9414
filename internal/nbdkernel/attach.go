package nbdkernel

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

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
	if cfg.inUse == nil {
		cfg.inUse = v.inUse
	}
	a := &Attachment{cfg: cfg, kernel: k, server: server, exports: w, view: v, index: cfg.Device}
	if a.index == AnyDevice {
		a.index = a.orphan()
	}
	if a.index != AnyDevice {
		if err := a.take(); err != nil {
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

// Detached says that the device is gone, and does not wait for another process.
func (a *Attachment) Detached() bool { return a.gone }

// Release lets another process serve the device. It comes after Run.
func (a *Attachment) Release() {
	if a.lock != nil {
		a.lock.release()
	}
	a.view.close()
}

func (a *Attachment) take() (err error) {
	a.lock, err = hold(a.cfg.HoldDir, a.index)
	return err
}

// orphan is a device with our backend that no process serves; AnyDevice: there is none.
func (a *Attachment) orphan() int {
	for _, d := range a.view.list() {
		if busy, _ := served(a.cfg.HoldDir, d.Index); !busy && d.Backend == a.cfg.Backend {
			return d.Index
		}
	}
	return AnyDevice
}

// begin attaches the device, or joins it.
func (a *Attachment) begin(ctx context.Context) error {
	if a.index == AnyDevice {
		return a.connect()
	}
	d, attached := a.view.look(a.index)
	switch {
	case !attached:
		return a.connect()
	case d.Backend == "" || d.Backend != a.cfg.Backend:
		what := "something else"
		if d.Backend != "" {
			what = d.Backend
		}
		return fmt.Errorf("%s is already attached to %s; sheep-nbd -d %[1]s detaches it", DeviceName(a.index), what)
	}
	// The device keeps what it was made with. Another sector would break the file system that is
	// mounted from it.
	if n := a.lock.connections; n > 0 {
		a.cfg.Connections = n
	}
	if d.BlockSize != a.cfg.BlockSize {
		a.cfg.Logger.Info("the device keeps its block size", "device", DeviceName(a.index), "block-size", d.BlockSize, "asked-for", a.cfg.BlockSize)
		a.cfg.BlockSize = d.BlockSize
	}
	a.size = d.Size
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
func (a *Attachment) connect() error {
	socks, err := a.dial(a.cfg.Connections)
	defer closeFiles(socks)
	if err != nil {
		return err
	}
	if a.cfg.Connections > 1 && a.export.Flags&flagMultiConn == 0 {
		return fmt.Errorf("%d connections: this export allows one", a.cfg.Connections)
	}
	a.size = a.export.Size
	index, err := a.kernel.Connect(a.index, a.request(socks, a.size))
	if err != nil {
		return fmt.Errorf("attach %s: %w", a.name(), err)
	}
	if a.index == AnyDevice {
		a.index = index
		err = a.take()
	}
	if err == nil {
		err = a.lock.write(a.cfg.Backend, a.cfg.Connections)
	}
	if err != nil {
		return errors.Join(err, a.kernel.Disconnect(index)) // nobody can use it yet
	}
	a.cfg.Taken(index, false)
	return nil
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
			a.gone = true
			return a.quiet()
		case err != nil && ctx.Err() == nil:
			return err
		}
	}
}
