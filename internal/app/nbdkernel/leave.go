package nbdkernel

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// quiet ends all connections without an error for the device's users. It takes no more requests,
// answers those that it has, and closes the disk. The kernel keeps the rest.
func (a *Attachment) quiet() error {
	a.prune()
	for _, c := range a.conns {
		_ = c.CloseRead()
	}
	if a.cfg.Passer != nil {
		a.cfg.Passer.CloseRead()
	}
	late := time.After(leaveTimeout)
	for a.exports.count() > 0 {
		select {
		case <-a.exports.ended:
		case <-late:
			return fmt.Errorf("%s: pending requests did not finish, or the VDI did not close, within %v", DeviceName(a.index), leaveTimeout)
		}
	}
	return nil
}

// Leave ends the service, as Run does when its ctx ends. A device in use stays for the next
// process. Otherwise Leave detaches it, unless Config.Keep is set.
func (a *Attachment) Leave() error {
	if a.cfg.Keep && a.isReady() {
		return a.quiet()
	}
	ctx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
	defer cancel()
	err := errDetached
	if !a.wasDetached() { // its number may belong to another disk by now
		err = a.view.detach(ctx, a.kernel, a.device, false, func(text string) { a.cfg.Logger.Warn(text) })
	}
	if used, ok := errors.AsType[inUse](err); ok {
		a.cfg.Logger.Warn("the device is in use and stays attached; its requests wait",
			"device", DeviceName(a.index), "used-by", used.by.String(), "wait", a.cfg.DeadTimeout,
			"next", "start sheep-nbd -c again, or detach it with sheep-nbd -d")
		return a.quiet()
	}
	if errors.Is(err, errDetached) {
		err = nil
	}
	if _, detached := errors.AsType[unflushed](err); err != nil && !detached {
		return err
	}
	a.gone = true
	return errors.Join(err, a.quiet()) // the next process finds the disk free
}

// isReady is false while the kernel waits for the partition table. Nobody can have opened the
// device then, and this process cannot end until the read does.
func (a *Attachment) isReady() bool {
	select {
	case <-a.ready:
		return true
	case <-time.After(closeTime):
		return false
	}
}

// wakeTime is how long the requests that wait for a connection get to notice one.
const wakeTime = 500 * time.Millisecond

// Abandon has the requests of a device that no process serves fail within seconds, instead of after
// its DeadTimeout. The device stays attached, so that no other disk appears under its name.
//
// A request that waits already keeps the timeout with which it began, until a connection wakes it.
// So the kernel gets one that is never answered.
func Abandon(k Kernel, d Device) error {
	server, kernel, err := pair()
	if err != nil {
		return err
	}
	defer server.Close()
	defer kernel.Close()
	f, err := forKernel(kernel)
	if err != nil {
		return err
	}
	defer f.Close()
	r := &Request{Size: d.Size, BlockSize: d.BlockSize, IOTimeout: time.Second, DeadTimeout: time.Second, Backend: d.Backend, Sockets: []int{int(f.Fd())}}
	if err := k.Reconfigure(d.Index, r); err != nil {
		return fmt.Errorf("shorten the timeouts of %s: %w", DeviceName(d.Index), err)
	}
	time.Sleep(wakeTime)
	return nil
}
