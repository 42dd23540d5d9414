package main

import (
	"net"
	"slices"
	"sync"
	"time"
)

// packetBytes is how much a connection sends in its turn.
const packetBytes = 32 << 10

// line is a slow link that the connections share in turns. Like a real one, it carries nothing for
// a client that does not read.
type line struct {
	net.Listener
	rate int64

	mu   sync.Mutex
	free time.Time // when all that was admitted has been sent
}

func (l *line) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return slowConn{c, l}, c.(*net.TCPConn).SetWriteBuffer(4 * packetBytes)
}

type slowConn struct {
	net.Conn
	l *line
}

func (c slowConn) Write(b []byte) (done int, err error) {
	for packet := range slices.Chunk(b, packetBytes) {
		c.l.mu.Lock()
		if earliest := time.Now().Add(-10 * time.Millisecond); c.l.free.Before(earliest) { // makes up for late wake-ups
			c.l.free = earliest
		}
		c.l.free = c.l.free.Add(time.Duration(len(packet)) * time.Second / time.Duration(c.l.rate))
		due := c.l.free
		c.l.mu.Unlock()
		time.Sleep(time.Until(due))
		n, err := c.Conn.Write(packet)
		if done += n; err != nil {
			return done, err
		}
	}
	return done, nil
}
