package wire

import (
	"crypto/tls"
	"net"
	"sync/atomic"
	"time"
)

// LocalConn is a connection to the node on the same machine, over a unix socket. Its ends have
// proved who they are by a TLS handshake, and continue without encryption.
type LocalConn struct {
	*net.UnixConn
	state  tls.ConnectionState
	remote net.Addr
	closed atomic.Bool
}

// localBufferBytes lets the socket hold the answer to a large read. The kernel may allow less.
const localBufferBytes = 1 << 20

// NewLocalConn takes a socket whose handshake has ended. addr stands for the other end in messages
// and logs.
func NewLocalConn(socket *net.UnixConn, state tls.ConnectionState, addr string) *LocalConn {
	socket.SetWriteBuffer(localBufferBytes)
	return &LocalConn{UnixConn: socket, state: state, remote: localAddr(addr)}
}

type localAddr string

func (localAddr) Network() string  { return "unix" }
func (a localAddr) String() string { return string(a) }

// RemoteAddr is an address of this machine.
func (c *LocalConn) RemoteAddr() net.Addr { return c.remote }

// ConnectionState is that of the handshake.
func (c *LocalConn) ConnectionState() tls.ConnectionState { return c.state }

// NetConn is the socket.
func (c *LocalConn) NetConn() net.Conn { return c.UnixConn }

// Closed says whether Close was called.
func (c *LocalConn) Closed() bool { return c.closed.Load() }

// Close implements net.Conn.
func (c *LocalConn) Close() error {
	c.closed.Store(true)
	return c.UnixConn.Close()
}

// LocalDialer is a Network that may reach a node on this machine without TCP.
type LocalDialer interface {
	// DialLocal returns a connection for frames, or nil if the caller has to use Dial.
	DialLocal(addr string, timeout time.Duration) net.Conn
}

// PreferLocal returns a Network for frames, which tries n's DialLocal first if n has that.
func PreferLocal(n Network) Network {
	if local, ok := n.(LocalDialer); ok {
		return localFirst{n, local}
	}
	return n
}

type localFirst struct {
	Network
	local LocalDialer
}

func (n localFirst) Dial(addr string, timeout time.Duration) (net.Conn, error) {
	end := time.Now().Add(timeout)
	if nc := n.local.DialLocal(addr, timeout/2); nc != nil {
		return nc, nil
	}
	return n.Network.Dial(addr, max(time.Until(end), timeout/2))
}
