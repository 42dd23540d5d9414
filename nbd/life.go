package nbd

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"time"
)

// lifetime is how far a connection is on its way from the handshake to its end.
//
//	serving ─► finishing ─► closed
//	   │           ▲
//	   └► draining ┘   (Shutdown: requests get ESHUTDOWN, or with quiet no answer)
//
// serving ends by DISC, end of file, an error of the socket, or Kill. finishing begins no request
// any more; it waits until the Device has answered every request, and, where the socket still
// works, until every reply was sent.
type lifetime struct {
	cancel   context.CancelFunc    // ends the Device's context
	draining atomic.Bool           // the server shuts down, or the client shall connect anew
	quiet    atomic.Bool           // what comes while draining gets no answer
	left     atomic.Bool           // the client ended its side without a DISC
	why      atomic.Pointer[error] // why the socket is of no use any more; nil while it is
}

// end takes the first reason why the socket is of no use any more.
func (l *lifetime) end(why error) { l.why.CompareAndSwap(nil, &why) }

func (l *lifetime) broken() bool { return l.why.Load() != nil }

// cause is why the socket is of no use any more, nil while it is.
func (l *lifetime) cause() error {
	if why := l.why.Load(); why != nil {
		return *why
	}
	return nil
}

// gone says whether the client is: it may have sent again elsewhere what was not answered.
func (l *lifetime) gone() bool { return l.left.Load() || l.broken() }

// givenUp tells a request that the Device gave up because of the end of its context from one that
// failed. Should anybody read yet, he must not take that for an answer: without one he sends it
// again elsewhere.
func (l *lifetime) givenUp(err error) bool { return errors.Is(err, context.Canceled) && l.gone() }

var (
	errDisconnect = errors.New("nbd: the client disconnected") // its orderly goodbye
	errGivenUp    = errors.New("nbd: a request was cancelled, because its client disconnected")
	errKilled     = errors.New("nbd: the server closed the connection")
)

// expected says whether a connection ended as it should: by a goodbye, or with the server.
func expected(err error) bool {
	return errors.Is(err, errDisconnect) || errors.Is(err, errDraining) || errors.Is(err, net.ErrClosed)
}

var past = time.Unix(1, 0)

// die marks the socket as useless: nothing is sent any more, and requests not yet begun are the
// Device's to give up.
func (c *Conn) die(why error) {
	c.life.end(why)
	c.mu.Lock()
	if !c.out.writing {
		c.out.drop()
	}
	c.wakeLocked()
	c.mu.Unlock()
	c.life.cancel()
	_ = c.tr.setReadDeadline(past) // the reader, if it is not the caller
	_ = c.tr.setWriteDeadline(past)
}

// drain makes the reader answer ESHUTDOWN for a moment and then leave.
func (c *Conn) drain() {
	c.life.draining.Store(true)
	_ = c.tr.setReadDeadline(past)
}

// ending lets a Backend end a connection that it was asked to open an export for.
type ending struct {
	wanted atomic.Bool
	hungUp atomic.Bool          // see Peer.HungUp
	parted atomic.Bool          // see Peer.Parted
	disc   atomic.Bool          // see Peer.Disconnected
	conn   atomic.Pointer[Conn] // nil until its transmission phase
}

func (e *ending) begin(c *Conn) {
	e.conn.Store(c)
	if e.wanted.Load() {
		c.retire()
	}
}

// Reconnect ends the client's connection as soon as all that was taken from it is answered. What it
// sends meanwhile is not begun, and gets no answer. So a client that connects again, and sends
// again what was not answered, notices a pause and no error. By then it is told the export's size
// anew.
func (p Peer) Reconnect() {
	if p.end == nil {
		return
	}
	p.end.wanted.Store(true)
	if c := p.end.conn.Load(); c != nil {
		c.retire()
	}
}

// Parted says that the client has ended its connection because it is done with the export: it sent
// DISC, or hung up while none of its requests was pending. After any other end it may connect again
// and continue. It is valid when the Device is closed.
func (p Peer) Parted() bool { return p.end != nil && p.end.parted.Load() }

// HungUp says that the client has closed its connection without a DISC, and that the server had not
// begun to end it. It is valid when the Device is closed.
func (p Peer) HungUp() bool { return p.end != nil && p.end.hungUp.Load() }

// Disconnected says that the client has ended its connection with a DISC. On a socket without TLS,
// that includes a DISC that the server had not reached when the client hung up. It is valid when
// the Device is closed.
func (p Peer) Disconnected() bool { return p.end != nil && p.end.disc.Load() }

// noteEnd records for Parted, HungUp and Disconnected why the reader has ended.
func (c *Conn) noteEnd(err error) {
	why := cmp.Or(c.life.cause(), err)
	closed := errors.Is(why, io.EOF) || errors.Is(why, errCutShort) || errors.Is(why, syscall.ECONNRESET) || errors.Is(why, syscall.EPIPE)
	hungUp := closed && !c.life.draining.Load()
	c.mu.Lock()
	idle := c.out.answered == c.gate.taken
	c.mu.Unlock()
	c.peer.end.hungUp.Store(hungUp)
	c.peer.end.disc.Store(errors.Is(err, errDisconnect) || closed && c.discFollows())
	c.peer.end.parted.Store(errors.Is(err, errDisconnect) || hungUp && why == io.EOF && idle)
}

// Conn is the connection as it was accepted, or nil. It must not be read, written or closed.
func (p Peer) Conn() net.Conn { return p.conn }

// retire is drain for one connection whose client is to come back.
func (c *Conn) retire() {
	c.life.quiet.Store(true)
	c.drain()
}

// timedOut tells a deadline from other errors.
func timedOut(err error) bool { return errors.Is(err, os.ErrDeadlineExceeded) }
