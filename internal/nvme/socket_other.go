//go:build !linux

package nvme

import (
	"errors"
	"net"
)

// socket is the fast path of Linux. Other systems use net.Conn.
type socket struct{}

func newSocket(net.Conn) *socket         { return nil }
func (*socket) read([]byte) (int, error) { return 0, errors.ErrUnsupported }
func (*socket) tryWrite(*net.Buffers)    {}
