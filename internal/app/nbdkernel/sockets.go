package nbdkernel

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// request is what the kernel is told of the device.
func (a *Attachment) request(socks []*os.File, size uint64) *Request {
	r := &Request{Size: size &^ (a.cfg.BlockSize - 1), BlockSize: a.cfg.BlockSize, Flags: a.export.Flags, IOTimeout: a.cfg.IOTimeout,
		DeadTimeout: a.cfg.DeadTimeout, Backend: a.cfg.Backend}
	for _, f := range socks {
		r.Sockets = append(r.Sockets, int(f.Fd()))
	}
	return r
}

// dial makes n connections to the server, ready for the kernel. All know the same size. With an
// error it returns those that it has made.
func (a *Attachment) dial(n int) (socks []*os.File, err error) {
	a.prune()
	for dropped := false; len(socks) < n; {
		server, kernel, err := pair()
		if err != nil {
			return socks, err
		}
		passed := a.serve(server)
		x, err := shakeHands(kernel, a.cfg.Export, a.cfg.OpenTimeout+handshakeTimeout)
		if err != nil {
			kernel.Close()
			if passed && !dropped && hungUp(err) { // the Passer knows by now, and keeps the next one here
				dropped = true
				closeFiles(socks)
				socks = socks[:0]
				continue
			}
			return socks, err
		}
		f, err := forKernel(kernel)
		kernel.Close()
		if err != nil {
			return socks, err
		}
		if len(socks) > 0 && x.Size != a.export.Size { // it was resized between two of them
			closeFiles(socks)
			socks = socks[:0]
		}
		a.export = x
		socks = append(socks, f)
		a.conns = append(a.conns, server)
	}
	return socks, nil
}

func hungUp(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// serve has a connection served. One that is passed counts as open until it has ended.
func (a *Attachment) serve(c *net.UnixConn) (passed bool) {
	if p := a.cfg.Passer; p != nil {
		a.exports.add(1)
		if p.Pass(c, func(disconnected bool) { a.exports.closed(disconnected, nil) }) {
			return true
		}
		a.exports.add(-1)
	}
	a.server.ServeConn(c)
	return false
}

func closeFiles(files []*os.File) {
	for _, f := range files {
		f.Close()
	}
}

// prune forgets connections that are closed.
func (a *Attachment) prune() {
	a.conns = slices.DeleteFunc(a.conns, func(c *net.UnixConn) bool {
		rc, err := c.SyscallConn()
		return err != nil || rc.Control(func(uintptr) {}) != nil
	})
}

// errDetached says that somebody has detached the device.
var errDetached = errors.New("detached")

// wasDetached says that the device must get no new connections. While it is open, the kernel may
// accept them, which would undo the detach.
func (a *Attachment) wasDetached() bool {
	d, attached := a.view.look(a.index)
	return !attached || d.Detached || a.exports.disconnected.Load()
}

// join gives the kernel new sockets in place of dead ones. It tries until ctx ends. Meanwhile the
// device's users wait.
func (a *Attachment) join(ctx context.Context) error {
	for delay := retryFirst; ; delay = min(2*delay, retryMost) {
		missing := a.cfg.Connections - a.exports.count()
		if missing <= 0 {
			return nil
		}
		err := a.bring(missing)
		if err == nil || errors.Is(err, errDetached) {
			return err
		}
		a.cfg.Logger.Warn("the device is waiting for its VDI", "device", DeviceName(a.index), "err", err,
			"next", "see `sheep status`")
		if wait.Sleep(ctx, delay) != nil {
			return fmt.Errorf("serve %s: %w", DeviceName(a.index), err)
		}
	}
}

// bring gives the kernel n new connections. It tells the kernel their size later (tell).
func (a *Attachment) bring(n int) error {
	if a.wasDetached() {
		return errDetached
	}
	socks, err := a.dial(n)
	if err == nil && n < a.cfg.Connections && a.export.Size != a.size { // the others do not know it
		closeFiles(socks)
		a.resize()
		socks, err = a.dial(a.cfg.Connections)
	}
	defer closeFiles(socks)
	if err != nil {
		return err
	}
	if err := a.reconfigure(socks, a.size); err != nil {
		return fmt.Errorf("reconnect %s: %w", DeviceName(a.index), err)
	}
	return nil
}

func (a *Attachment) reconfigure(socks []*os.File, size uint64) error {
	if a.wasDetached() { // while the connections were made
		return errDetached
	}
	err := a.kernel.Reconfigure(a.index, a.request(socks, size))
	if errors.Is(err, syscall.EINVAL) || errors.Is(err, syscall.ENOENT) {
		return errDetached // a device in service accepts what is asked here
	}
	return err
}

// slowDown waits a little if connections end again and again. They do while the kernel does not
// know yet that its old ones are dead: then it takes no new ones.
func (a *Attachment) slowDown(ctx context.Context) {
	if now := time.Now(); now.Sub(a.lastJoin) > 2*retryMost {
		a.pause, a.lastJoin = 0, now
		return
	}
	a.pause = min(max(2*a.pause, retryFirst), retryMost)
	wait.Sleep(ctx, a.pause)
	a.lastJoin = time.Now()
}
