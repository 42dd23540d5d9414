package nvme

import (
	"io"
	"net"
	"os"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// socket reads and writes a TCP connection's descriptor directly, so that a full socket is noticed
// instead of waited for. The descriptor never blocks, so the calls are raw: the scheduler would
// otherwise hand the processor to another thread during each large copy.
type socket struct {
	raw syscall.RawConn

	// The callbacks and their arguments are fields, because closures would be allocated.
	onRead, onWrite func(fd uintptr) bool
	into            []byte
	vector          []unix.Iovec
	got, put        uintptr
	readErr         syscall.Errno
}

// vectorMax is the kernel's limit for one writev.
const vectorMax = 1024

func newSocket(conn net.Conn) *socket {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return nil
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return nil
	}
	s := &socket{raw: raw}
	s.onRead = func(fd uintptr) bool {
		for s.readErr = unix.EINTR; s.readErr == unix.EINTR; {
			s.got, _, s.readErr = unix.RawSyscall(unix.SYS_READ, fd, uintptr(unsafe.Pointer(&s.into[0])), uintptr(len(s.into)))
		}
		return s.readErr != unix.EAGAIN
	}
	s.onWrite = func(fd uintptr) bool {
		if n, _, errno := unix.RawSyscall(unix.SYS_WRITEV, fd, uintptr(unsafe.Pointer(&s.vector[0])), uintptr(len(s.vector))); errno == 0 {
			s.put = n
		}
		return true
	}
	return s
}

func (s *socket) read(p []byte) (int, error) {
	s.into = p
	err := s.raw.Read(s.onRead)
	s.into = nil
	switch {
	case err != nil:
		return 0, err
	case s.readErr != 0:
		return 0, os.NewSyscallError("read", s.readErr)
	case s.got == 0:
		return 0, io.EOF
	}
	return int(s.got), nil
}

// tryWrite writes what the socket takes at once, and removes that from bufs, none of which is
// empty. After a failure it removes nothing.
func (s *socket) tryWrite(bufs *net.Buffers) {
	s.vector, s.put = s.vector[:0], 0
	for _, b := range (*bufs)[:min(len(*bufs), vectorMax)] {
		v := unix.Iovec{Base: &b[0]}
		v.SetLen(len(b))
		s.vector = append(s.vector, v)
	}
	_ = s.raw.Write(s.onWrite) // the blocking write that follows reports the error
	clear(s.vector)
	for n := int(s.put); n > 0; {
		first := &(*bufs)[0]
		k := min(n, len(*first))
		if *first, n = (*first)[k:], n-k; len(*first) == 0 {
			*bufs = (*bufs)[1:]
		}
	}
}
