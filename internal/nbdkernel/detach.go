package nbdkernel

import (
	"fmt"
	"io/fs"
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
	if a.cfg.Keep {
		return a.quiet()
	}
	by, used := a.cfg.inUse(a.index)
	if !used {
		if err := a.kernel.Disconnect(a.index); err != nil {
			return fmt.Errorf("detach %s: %w", DeviceName(a.index), err)
		}
		a.gone = true
		return a.quiet() // the next process finds the disk free
	}
	a.cfg.Logger.Warn("the device is in use and stays attached; its requests wait",
		"device", DeviceName(a.index), "used-by", by, "wait", a.cfg.DeadTimeout,
		"next", "start sheep-nbd -c again, or detach it with sheep-nbd -d")
	return a.quiet()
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

// notAttached is an fs.ErrNotExist in words of its own.
type notAttached struct{ index int }

func (e notAttached) Error() string {
	return fmt.Sprintf("detach %s: it is not attached", DeviceName(e.index))
}

func (e notAttached) Is(target error) bool { return target == fs.ErrNotExist }

// goneTimeout is how long Detach waits until the kernel has let go of a device, so that it can be
// attached again at once.
const goneTimeout = 5 * time.Second

// Detach takes a device away from the kernel. If it is in use, that takes force: its users lose
// what they have not written yet, and the device stays, without a disk, until they close it.
func Detach(k Kernel, index int, force bool) error {
	v, err := openView("/")
	if err != nil {
		return err
	}
	defer v.close()
	if _, attached := v.look(index); !attached {
		return notAttached{index}
	}
	by, used := v.inUse(index)
	if used && !force {
		return fmt.Errorf("detach %s: it is in use by %s; unmount or close it first (-f detaches it anyway)", DeviceName(index), by)
	}
	if err := k.Disconnect(index); err != nil {
		return fmt.Errorf("detach %s: %w", DeviceName(index), err)
	}
	for end := time.Now().Add(goneTimeout); !used && time.Now().Before(end); time.Sleep(retryFirst) {
		if _, attached := v.look(index); !attached {
			break
		}
	}
	return nil
}
