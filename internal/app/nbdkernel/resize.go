package nbdkernel

import (
	"context"
	"fmt"
	"time"
)

// settleTime is how long connections have to live before the kernel is told another size. To change
// the size, the kernel waits for all requests under way. If no connection lives, they wait for a
// new one, which the kernel does not take meanwhile. It also drops a new socket while it does not
// know that the old one is dead.
const settleTime = 100 * time.Millisecond

// tell tells the kernel the size that all connections know.
func (a *Attachment) tell(ctx context.Context) error {
	if a.exports.count() < a.cfg.Connections {
		return a.join(ctx)
	}
	if err := a.reconfigure(nil, a.export.Size); err != nil {
		return fmt.Errorf("resize %s: %w", DeviceName(a.index), err)
	}
	a.size = a.export.Size
	return nil
}

// renew brings connections that know the disk's new size, and tells the kernel.
func (a *Attachment) renew(ctx context.Context, size uint64, resized <-chan uint64) error {
	wait, looks := retryFirst, 0
	for {
		probe, err := a.dial(1)
		closeFiles(probe)
		if err == nil {
			if looks++; a.export.Size == size || looks == staleMost {
				break
			}
			err = fmt.Errorf("it still opens with %d bytes", a.export.Size)
		}
		if a.wasDetached() {
			return errDetached
		}
		a.cfg.Logger.Info("the VDI was resized, but still opens with its old size", "device", DeviceName(a.index), "new", size, "err", err)
		select {
		case <-time.After(wait):
			wait = min(2*wait, retryMost)
		case size = <-resized:
		case <-ctx.Done():
			return nil
		}
	}
	if a.export.Size == a.size {
		return nil
	}
	a.resize()
	return a.join(ctx)
}

// staleMost is how many probes may find a size other than the reported one. After that the size
// they find counts. They take some 3 s, in which no dead connection is replaced.
const staleMost = 8

// resize ends all connections, since they know the disk's old size. New ones know the new size
// before the kernel does. So a request never lies beyond the disk's end, unless the disk became
// smaller.
func (a *Attachment) resize() {
	a.cfg.Logger.Info("the VDI was resized", "device", DeviceName(a.index), "old", a.size, "new", a.export.Size)
	if err := a.quiet(); err != nil {
		a.cfg.Logger.Warn("connections were closed; the kernel resends their pending requests", "device", DeviceName(a.index), "err", err,
			"next", "nothing to do")
		for _, c := range a.conns {
			c.Close()
		}
	}
}
