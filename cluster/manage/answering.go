package manage

import (
	"net"
	"sync"
)

// answeringConn holds back what a server sends until the first request has begun. A node never
// speaks first, but a port of NBD or SSH does. If such a greeting came before the request, net/http
// would log it and fail with an error that says nothing. As an answer, it is quoted in the error.
type answeringConn struct {
	net.Conn
	once  sync.Once
	asked chan struct{} // closed by the first Write, or by Close
}

func newAnsweringConn(c net.Conn) *answeringConn {
	return &answeringConn{Conn: c, asked: make(chan struct{})}
}

// Read reports the end of an unused connection at once, so that no request is sent over it.
func (c *answeringConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		<-c.asked
	}
	return n, err
}

func (c *answeringConn) Write(b []byte) (int, error) {
	c.release()
	return c.Conn.Write(b)
}

func (c *answeringConn) Close() error {
	c.release()
	return c.Conn.Close()
}

func (c *answeringConn) release() { c.once.Do(func() { close(c.asked) }) }
