package memnet

import (
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"
)

// windowBytes is what a connection holds for a reader that does not read.
const windowBytes = 4 << 20

// Linux sends segments of segmentBytes over Ethernet, and repeats a lost one after resendAfter.
const (
	segmentBytes = 1448
	resendAfter  = 200 * time.Millisecond
)

type packet struct {
	b  []byte
	at time.Time // when it arrives, if nothing is cut
}

type conn struct {
	n              *Net
	peer           *conn
	host, peerHost string
	local, remote  string
	wake           *sync.Cond // something of this end changed

	in        []packet // what the peer sent
	inBytes   int
	reset     bool  // by the network
	forgotten bool  // by a firewall
	err       error // closed here
	peerErr   error // why the peer closed, which is heard once it can get through
	rd, wd    time.Time
	busy      time.Time // when a slow link has carried all that it sent

	segments int    // that it has sent
	lost     int    // of those, in hundredths
	taken    uint64 // bytes that the peer has read
}

// Segments returns the running sums that the kernel has for a socket.
func (c *conn) Segments() (sent, lost uint32, arrivedBytes uint64) {
	c.n.mu.Lock()
	defer c.n.mu.Unlock()
	return uint32(c.segments), uint32(c.lost / 100), c.taken
}

// resends counts the segments of a packet, and returns how late it is. Only the loss of its last
// segment makes it late: TCP notices the others at once. mu is held.
func (c *conn) resends(size int) time.Duration {
	segments := (size + segmentBytes - 1) / segmentBytes
	c.segments += segments
	if len(c.n.loss) == 0 || c.host == c.peerHost {
		return 0
	}
	percent := max(c.n.loss[c.host], c.n.loss[c.peerHost])
	if c.lost += segments * percent; c.lost%100 >= percent {
		return 0
	}
	return resendAfter
}

// open says whether the next packet from the peer gets through. mu is held.
func (c *conn) open() bool {
	from, to := hostOf(c.remote), hostOf(c.local)
	if c.n.stopped(from, to) || c.forgotten || c.n.blocked[c.local] && c.peerHost != c.host {
		return false
	}
	most, narrow := c.n.narrow[[2]string{from, to}]
	if !narrow {
		most, narrow = c.n.narrow[[2]string{c.peerHost, c.host}]
	}
	return !narrow || len(c.in) == 0 || len(c.in[0].b) <= most
}

func (c *conn) Read(b []byte) (int, error) {
	n := c.n
	n.mu.Lock()
	defer n.mu.Unlock()
	for {
		switch {
		case c.err != nil:
			return 0, net.ErrClosed
		case n.paused[c.host]:
			c.wake.Wait()
			continue
		case c.reset:
			return 0, syscall.ECONNRESET
		}
		open := c.open()
		var next time.Time
		if open && len(c.in) > 0 {
			if k := c.readArrived(b); k > 0 {
				return k, nil
			}
			next = c.in[0].at
		}
		if open && len(c.in) == 0 && c.peerErr != nil && !n.paused[c.peerHost] {
			return 0, c.peerErr
		}
		if !c.rd.IsZero() && (next.IsZero() || c.rd.Before(next)) {
			next = c.rd
		}
		if !n.waitUntil(c.wake, next) && !c.rd.IsZero() && !time.Now().Before(c.rd) {
			return 0, os.ErrDeadlineExceeded
		}
	}
}

// readArrived gives all that has arrived, as far as it fits. mu is held.
func (c *conn) readArrived(b []byte) (k int) {
	for k < len(b) && len(c.in) > 0 && time.Until(c.in[0].at) <= 0 && c.open() {
		p := &c.in[0]
		n := copy(b[k:], p.b)
		k += n
		if p.b = p.b[n:]; len(p.b) == 0 {
			c.in = c.in[1:]
		}
	}
	if k > 0 {
		c.inBytes -= k
		c.peer.taken += uint64(k)
		if c.host != c.peerHost {
			c.n.received[c.host] += uint64(k)
			c.n.sent[c.peerHost] += uint64(k)
		}
		c.peer.wake.Broadcast()
	}
	return k
}

func (c *conn) Write(b []byte) (int, error) {
	n := c.n
	n.mu.Lock()
	defer n.mu.Unlock()
	for c.err == nil && (n.paused[c.host] || c.peer.inBytes >= windowBytes && !c.gone()) {
		until := c.wd
		if n.paused[c.host] {
			until = time.Time{}
		}
		if !n.waitUntil(c.wake, until) {
			return 0, os.ErrDeadlineExceeded
		}
	}
	switch {
	case c.err != nil:
		return 0, net.ErrClosed
	case c.reset:
		return 0, syscall.ECONNRESET
	case c.gone():
		return 0, syscall.EPIPE
	case c.peer.err != nil: // by a process that is paused: not closed yet
		return len(b), nil
	}
	for part := range slices.Chunk(slices.Clone(b), max(1, n.packetBytes(c, len(b)))) {
		c.peer.in = append(c.peer.in, packet{part, n.arrives(c, len(part)).Add(c.resends(len(part)))})
	}
	c.peer.inBytes += len(b)
	c.peer.wake.Broadcast()
	return len(b), nil
}

// gone says whether the other end is closed or broken.
func (c *conn) gone() bool { return c.reset || c.peer.err != nil && !c.n.paused[c.peerHost] }

func (c *conn) Close() error {
	c.n.mu.Lock()
	defer c.n.mu.Unlock()
	c.closeLocked(io.EOF)
	return nil
}

// closeLocked ends this side. The peer learns why when the way to it is open.
func (c *conn) closeLocked(why error) {
	if c.err != nil {
		return
	}
	c.err = errors.New("closed")
	c.peer.peerErr = why
	c.wake.Broadcast()
	c.peer.wake.Broadcast()
	delete(c.n.conns, c)
}

func (c *conn) LocalAddr() net.Addr { return addr(c.local) }

func (c *conn) RemoteAddr() net.Addr { return addr(c.remote) }

func (c *conn) SetDeadline(t time.Time) error {
	c.SetReadDeadline(t)
	return c.SetWriteDeadline(t)
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.n.mu.Lock()
	defer c.n.mu.Unlock()
	c.rd = t
	c.wake.Broadcast()
	return nil
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	c.n.mu.Lock()
	defer c.n.mu.Unlock()
	c.wd = t
	c.wake.Broadcast()
	return nil
}

// packetBytes is the size of the packets into which a write is cut. On a slow link, a large write
// arrives little by little. mu is held.
func (n *Net) packetBytes(c *conn, size int) int {
	for _, host := range []string{c.host, c.peerHost} {
		if speed := n.speed[host]; speed > 0 && c.host != c.peerHost {
			size = min(size, speed/25)
		}
	}
	return size
}

// arrives is when a packet arrives that c sends now. mu is held.
func (n *Net) arrives(c *conn, size int) time.Time {
	now := time.Now()
	at := now.Add(n.latency(c.host, c.peerHost))
	if len(n.speed) == 0 || c.host == c.peerHost {
		return at
	}
	var takes time.Duration
	for _, host := range []string{c.host, c.peerHost} {
		speed := n.speed[host]
		if speed == 0 {
			continue
		}
		share := 1
		for o := range n.conns {
			if o != c && o.busy.After(now) && (o.host == host) == (c.host == host) && (o.host == host || o.peerHost == host) {
				share++
			}
		}
		takes = max(takes, time.Duration(size)*time.Second*time.Duration(share)/time.Duration(speed))
	}
	if takes == 0 {
		return at
	}
	if c.busy.Before(now) {
		c.busy = now
	}
	c.busy = c.busy.Add(takes)
	return at.Add(c.busy.Sub(now))
}
