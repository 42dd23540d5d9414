package wire

import (
	"crypto/tls"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"
)

const (
	// tlsHandshake is the first byte that a TLS client sends (RFC 8446, 5.1).
	tlsHandshake = 22
	// recordBytes is the most that one TLS record holds.
	recordBytes = 16 << 10
	// gatherBytes is how much one system call writes, or reads at most.
	gatherBytes = 256 << 10
	// aheadFirst is what a connection reads at once until it has shown that it carries more.
	aheadFirst = 4 << 10
)

// TLSConn is a TLS connection that makes few system calls. By itself, crypto/tls writes and reads
// each record of 16 KiB with a call of its own.
type TLSConn struct {
	*tls.Conn
	under *records

	writeMu sync.Mutex // held for a whole write
	sealed  int        // bytes that tryPieces has encrypted and not sent; the active writer's
	closed  atomic.Bool
}

// TLSClient is tls.Client.
func TLSClient(nc net.Conn, cfg *tls.Config) *TLSConn {
	under := newRecords(nc)
	return &TLSConn{Conn: tls.Client(under, cfg), under: under}
}

// TLSServer is tls.Server.
func TLSServer(nc net.Conn, cfg *tls.Config) *TLSConn {
	under := newRecords(nc)
	return &TLSConn{Conn: tls.Server(under, cfg), under: under}
}

// NetConn is the connection beneath TLS.
func (c *TLSConn) NetConn() net.Conn { return c.under.Conn }

// Closed says whether Close was called.
func (c *TLSConn) Closed() bool { return c.closed.Load() }

// Close never waits, so it sends no closing alert. Each of our protocols notices a message that was
// cut short.
func (c *TLSConn) Close() error {
	c.closed.Store(true)
	return c.under.Close()
}

// Read returns all records that have arrived and fit, so that their frames make one batch.
func (c *TLSConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.under.noWait = true
	for more := err == nil; more && n < len(b); {
		k, err := c.Conn.Read(b[n:]) // crypto/tls repeats a true error at the next Read
		n, more = n+k, err == nil
	}
	c.under.noWait = false
	return n, err
}

// Write keeps the caller's deadline.
func (c *TLSConn) Write(b []byte) (int, error) {
	if err := c.write(net.Buffers{b}, func() {}); err != nil {
		return 0, err
	}
	return len(b), nil
}

// writeBuffers writes all of bufs. It gives up a peer that takes nothing for writeStallMax.
func (c *TLSConn) writeBuffers(bufs net.Buffers) error {
	defer c.SetWriteDeadline(time.Time{})
	return c.write(bufs, func() { c.SetWriteDeadline(time.Now().Add(writeStallMax)) })
}

var gatherPool = sync.Pool{New: func() any { return new(make([]byte, 0, gatherBytes+2*recordBytes)) }}

// write encrypts bufs, and sends the records gatherBytes at a time. It calls before each time.
func (c *TLSConn) write(bufs net.Buffers, before func()) error {
	if err := c.Handshake(); err != nil {
		return err
	}
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	gathered := gatherBytes // what tryPieces has left goes first
	for _, b := range bufs {
		for len(b) > 0 {
			if gathered >= gatherBytes {
				before()
				if err := c.under.flush(); err != nil {
					return err
				}
				gathered = 0
			}
			c.under.gather()
			n, err := c.Conn.Write(b[:min(len(b), recordBytes)])
			if err != nil {
				return err
			}
			b, gathered = b[n:], gathered+n
		}
	}
	before()
	return c.under.flush()
}

// tryPieces writes until all is written or the socket would block. What it has encrypted stays in p
// until the socket has taken all of it.
func (c *TLSConn) tryPieces(p *pieces) error {
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	for len(p.segs) > 0 && c.under.raw != nil {
		c.under.gather()
		for i := 0; i < len(p.segs) && c.sealed < gatherBytes; i++ {
			b := p.segs[i].b
			if len(b) > gatherBytes+recordBytes-c.sealed { // a short rest gets no call of its own
				b = b[:(gatherBytes+recordBytes-c.sealed)&^(recordBytes-1)]
			}
			if _, err := c.Conn.Write(b); err != nil {
				return err
			}
			c.sealed += len(b)
		}
		if err := c.under.tryFlush(); err != nil {
			return err
		}
		p.advance(c.sealed)
		c.sealed = 0
	}
	return nil
}

// writePieces writes what tryPieces has left, waiting for the peer.
func (c *TLSConn) writePieces(p *pieces) error {
	p.advance(c.sealed)
	c.sealed = 0
	defer p.drop()
	bufs := make(net.Buffers, len(p.segs))
	for i, s := range p.segs {
		bufs[i] = s.b
	}
	return c.writeBuffers(bufs)
}

// records lies beneath crypto/tls. It reads ahead, and gathers what is written.
type records struct {
	net.Conn
	raw syscall.RawConn // nil: no socket

	// The reader's own.
	from   io.Reader
	ahead  []byte
	unread []byte // within ahead
	filled bool   // the last read filled ahead
	noWait bool   // Read must not ask the socket

	mu    sync.Mutex            // guards the rest: the reader writes too, to update keys
	out   *[]byte               // gathered; nil: writes go straight through
	sent  int                   // of out
	errno syscall.Errno         // of trySend
	send  func(fd uintptr) bool // trySend, made once
}

func newRecords(nc net.Conn) *records {
	r := &records{Conn: nc}
	if p, ok := nc.(*prefixed); ok {
		r.Conn, r.unread = p.Conn, p.rest
	}
	r.from, r.send = r.Conn, r.trySend
	if tcp, ok := r.Conn.(*net.TCPConn); ok {
		if raw, err := tcp.SyscallConn(); err == nil {
			r.raw, r.from = raw, SocketReader(raw)
		}
	}
	return r
}

// wouldWait is an error after which crypto/tls can go on reading.
type wouldWait struct{}

func (wouldWait) Error() string   { return "no data is available" }
func (wouldWait) Timeout() bool   { return true }
func (wouldWait) Temporary() bool { return true }

func (r *records) Read(b []byte) (int, error) {
	if len(r.unread) == 0 {
		if r.noWait {
			return 0, wouldWait{}
		}
		if r.ahead == nil || r.filled && len(r.ahead) < gatherBytes {
			r.ahead = make([]byte, max(aheadFirst, 4*len(r.ahead)))
		}
		n, err := r.from.Read(r.ahead)
		if n == 0 {
			return 0, err
		}
		r.unread, r.filled = r.ahead[:n], n == len(r.ahead)
	}
	n := copy(b, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}

func (r *records) Write(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.out == nil {
		return r.Conn.Write(b)
	}
	*r.out = append(*r.out, b...)
	return len(b), nil
}

// gather holds writes back until flush.
func (r *records) gather() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.out == nil {
		r.out = gatherPool.Get().(*[]byte)
	}
}

func (r *records) flush() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.out == nil {
		return nil
	}
	_, err := r.Conn.Write((*r.out)[r.sent:])
	r.release()
	return err
}

// tryFlush is flush without waiting. After EAGAIN, flush has to send the rest.
func (r *records) tryFlush() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.raw.Write(r.send); err != nil {
		return err
	}
	if r.sent < len(*r.out) {
		return r.errno
	}
	r.release()
	return nil
}

func (r *records) trySend(fd uintptr) bool {
	for r.errno = 0; r.sent < len(*r.out) && (r.errno == 0 || r.errno == syscall.EINTR); {
		rest := (*r.out)[r.sent:]
		n, _, errno := syscall.RawSyscall(syscall.SYS_WRITE, fd, uintptr(unsafe.Pointer(&rest[0])), uintptr(len(rest)))
		if r.errno = errno; errno == 0 {
			r.sent += int(n)
		}
	}
	return true
}

func (r *records) release() {
	*r.out = (*r.out)[:0]
	gatherPool.Put(r.out)
	r.out, r.sent = nil, 0
}
