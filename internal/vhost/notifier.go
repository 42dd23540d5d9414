package vhost

import (
	"os"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"
)

// notifier is a descriptor that is only written, and never waited for. It stays out of Go's poller,
// which every write would wake.
type notifier struct {
	mu   sync.Mutex // guards what follows
	fd   int
	open bool
}

// set takes over a descriptor, or none if fd is negative, and closes the last one.
func (n *notifier) set(fd int) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.open {
		unix.Close(n.fd)
	}
	if n.fd, n.open = fd, fd >= 0; !n.open {
		return nil
	}
	return os.NewSyscallError("fcntl", unix.SetNonblock(fd, true))
}

var one = [8]byte{1}

// signal adds one to an eventfd.
func (n *notifier) signal() { n.write(one[:]) }

// write ignores errors: the reader has gone, or has enough to read. The call is raw, because an
// ordinary one would wake Go's monitor thread for each request.
func (n *notifier) write(b []byte) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.open {
		unix.RawSyscall(unix.SYS_WRITE, uintptr(n.fd), uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)))
	}
}
