package manage

import (
	"net"
	"sync"
	"time"
)

// answeringConn holds back what a server sends until the first request has begun. A node never
// speaks first, but a port of NBD or SSH does. If such a greeting came before the request, net/http
// would log it and fail with an error that says nothing. As an answer, it is quoted in the error.
type answeringConn struct {
	net.Conn
	once  sync.Once
	asked chan struct{} // closed by the first Write, by Close, or after requestWait
}

// requestWait is how long a new connection waits for its request. If that was cancelled, net/http
// keeps the connection for a later one, and has to see a proxy's "408 Request Timeout" to drop it.
const requestWait = time.Second

func newAnsweringConn(conn net.Conn) *answeringConn {
	c := &answeringConn{Conn: conn, asked: make(chan struct{})}
	time.AfterFunc(requestWait, c.release)
	return c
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
