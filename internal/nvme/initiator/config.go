// Package initiator is a small NVMe/TCP host for tests, simulations and benchmarks. It fails over
// as Linux does:
//
//   - It gives up a command only with its whole controller, and repeats it on another path at once.
//   - It sends a Keep Alive after half the keep-alive time, and waits the whole time for it.
//   - It renews its event request at once, but only on a controller that it has not given up.
//   - Path errors use up no retries. While no path is Optimized, I/O waits without a limit.
//
// A [Controller] is one path, and a [Disk] all paths to one subsystem. Both work on any net.Conn,
// and inside testing/synctest.
package initiator

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"net"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/nvme"
	"github.com/sheepdog-go/sheepdog/internal/nvme/internal/proto"
)

// Config describes a host and the subsystem that it wants. Zero values select Linux's defaults.
type Config struct {
	Host, Subsystem string // NQNs
	Machine         string // with Host, it makes the host ID

	HostSecret   nvme.Secret // proven if the target asks
	TargetSecret nvme.Secret // if not nil, a target that asks must prove it too

	Dial func(ctx context.Context, addr string) (net.Conn, error) // nil: TCP

	KeepAlive time.Duration // 5 s
	IOTimeout time.Duration // after which a command's controller is given up; 30 s
	Reconnect time.Duration // Disk: between attempts on one path; 10 s

	Queues    int  // I/O queues of a controller; 1
	Digests   bool // of headers and data
	IgnoreANA bool // Disk: try all paths in turn, whatever their state
}

func (c Config) withDefaults() Config {
	if c.Dial == nil {
		c.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		}
	}
	c.KeepAlive = cmp.Or(c.KeepAlive, 5*time.Second)
	c.IOTimeout = cmp.Or(c.IOTimeout, 30*time.Second)
	c.Reconnect = cmp.Or(c.Reconnect, 10*time.Second)
	c.Queues = max(c.Queues, 1)
	return c
}

// ErrPath is what a Controller's error wraps if the command may succeed on another path.
var ErrPath = errors.New("path error")

// statusError is a command's status. It wraps ErrPath, fs.ErrPermission for a refused host, or a
// syscall.Errno.
type statusError uint16

func (e statusError) Error() string { return proto.Status(e).String() + ": " + e.Unwrap().Error() }

func (e statusError) Unwrap() error {
	switch s := proto.Status(e); {
	case s.OfPath():
		return ErrPath
	case s == proto.ConnectRefused || s == proto.NeedsAuth:
		return fs.ErrPermission
	case s == proto.ConnectBusy:
		return syscall.EAGAIN
	case s == proto.CapacityExceeded:
		return syscall.ENOSPC
	case s == proto.WriteProtected:
		return syscall.EROFS
	case s == proto.LBAOutOfRange || s == proto.InvalidField || s == proto.ConnectInvalid:
		return syscall.EINVAL
	}
	return syscall.EIO
}
