package wire

import (
	"io"
	"os"
	"syscall"
	"unsafe"
)

// socketReader reads a socket by raw system calls. A socket of package net never blocks, so Go's
// scheduler need not know of its calls. An ordinary call in an idle process also wakes the
// runtime's monitor thread, which costs more than the call itself.
type socketReader struct {
	raw  syscall.RawConn
	read func(fd uintptr) bool // tryRead: a new closure for each call would be an allocation

	dst   []byte
	n     int
	errno syscall.Errno

	waited bool // a read has found nothing; its user resets that
}

// SocketReader returns a reader of a socket, for one goroutine at a time.
func SocketReader(raw syscall.RawConn) io.Reader {
	s := &socketReader{raw: raw}
	s.read = s.tryRead
	return s
}

func (s *socketReader) Read(b []byte) (int, error) {
	s.dst = b
	err := s.raw.Read(s.read)
	s.dst = nil
	switch {
	case err != nil:
		return 0, err
	case s.errno != 0:
		return 0, os.NewSyscallError("read", s.errno)
	case s.n == 0 && len(b) > 0:
		return 0, io.EOF
	}
	return s.n, nil
}

// tryRead reads once; false: nothing has arrived.
func (s *socketReader) tryRead(fd uintptr) bool {
	for {
		n, _, errno := syscall.RawSyscall(syscall.SYS_READ, fd, uintptr(unsafe.Pointer(unsafe.SliceData(s.dst))), uintptr(len(s.dst)))
		if s.n, s.errno = int(n), errno; errno != syscall.EINTR {
			s.waited = s.waited || errno == syscall.EAGAIN
			return errno != syscall.EAGAIN
		}
	}
}

// hasArrived says that the next read of a socket will not wait.
func hasArrived(raw syscall.RawConn) bool {
	var n int32 // stays 0 after an error
	raw.Control(func(fd uintptr) {
		syscall.RawSyscall(syscall.SYS_IOCTL, fd, syscall.TIOCINQ, uintptr(unsafe.Pointer(&n)))
	})
	return n > 0
}
