package nbd

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"time"
)

// Conn is one client's connection in its transmission phase.
//
//	socket ─► receiver ─► gate ─► Device ─► sender ─► socket
//
// One goroutine, the reader, owns the receiver and the gate. Whoever answers a request may be the
// sender.
type Conn struct {
	srv    *Server
	log    *slog.Logger
	peer   Peer
	name   string // export
	asked  string // the name that the client used for it
	opened time.Time
	terms  terms

	observe Observer // may be nil

	tr   transport
	life lifetime
	in   receiver // the reader's alone
	gate gate     // the reader's alone

	wake chan struct{} // to the reader, when it waits for answers or for budget

	mu      sync.Mutex // guards what follows
	waiting bool       // the reader wants a wake
	share   share
	out     sender
	stats   ConnStats
}

// ConnStats counts what a connection did.
type ConnStats struct {
	Requests, Errors, Reads, Writes uint64
	BytesRead, BytesWritten         uint64
}

// newConn is the connection of a handshake that has chosen its export.
func newConn(h *handshake, name string, dev Device, info ExportInfo, cancel context.CancelFunc) *Conn {
	c := &Conn{
		srv: h.srv, log: h.log.With("export", clip(info.Name)), peer: h.peer, name: info.Name, asked: name, opened: time.Now(),
		tr: newTransport(h.nc), wake: make(chan struct{}, 1),
		terms: terms{
			mode: h.mode, flags: info.transmissionFlags(h.mode), size: info.Size,
			minBlock: uint64(info.MinBlock), maxBlock: uint64(info.MaxBlock),
		},
	}
	if h.mode != simpleReplies && h.metaExport == name {
		c.terms.contexts = h.contexts
	}
	c.life.cancel = func() { cancel(); h.cancel() }
	c.gate = gate{c: c, dev: dev, blockStatus: info.BlockStatus}
	c.out.c = c
	c.observe = h.srv.cfg.observer(info.Name)
	c.in.begin(c, h.rd)
	h.peer.end.begin(c)
	return c
}

// serve runs the transmission phase until it has ended, whoever ends it.
func (c *Conn) serve() {
	err := c.readRequests()
	c.gate.shut(err)
	if err != io.EOF && !expected(err) {
		c.log.Info("nbd connection ended", "err", err)
	}
	c.finish(err)
	c.srv.leave(nil, c)
}

// finish waits for the requests in flight and closes. A client that is merely through with sending
// (DISC, or end of file) still gets its replies; when the socket broke, the Device is told through
// its context that nobody waits any more.
func (c *Conn) finish(err error) {
	c.noteEnd(err)
	var broke *protocolError
	if !expected(err) && !errors.Is(err, io.EOF) && !errors.As(err, &broke) {
		c.die(err)
	}
	if errors.Is(err, io.EOF) {
		c.life.left.Store(true)
		c.life.cancel() // a client that left without a DISC has died
	}
	if c.life.gone() {
		c.bury()
	}
	stopLogging := c.logLingering()
	c.waitUntil(func() bool {
		return c.out.answered == c.gate.taken && !c.out.writing && (c.life.broken() || c.out.queue.first == nil)
	})
	stopLogging()
	c.life.cancel()
	if err := c.gate.dev.Close(); err != nil {
		c.log.Warn("cannot close an nbd device", "err", err, "next", "check the storage behind this export")
	}
	c.life.end(net.ErrClosed)
	c.mu.Lock()
	writer := c.out.writer
	c.mu.Unlock()
	if writer != nil {
		close(writer)
	}
	_ = c.tr.close()
	c.in.drop()
}

// waitUntil sleeps until cond, which is evaluated under mu after every answer and every send.
func (c *Conn) waitUntil(cond func() bool) {
	c.mu.Lock()
	for !cond() {
		c.waiting = true
		c.mu.Unlock()
		<-c.wake
		c.mu.Lock()
	}
	c.waiting = false
	c.mu.Unlock()
}

func (c *Conn) wakeLocked() {
	if c.waiting {
		c.wakeReader()
	}
}

func (c *Conn) wakeReader() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// Export is the name of the export, Peer the client.
func (c *Conn) Export() string { return c.name }
func (c *Conn) Peer() Peer     { return c.peer }

// Opened is when the client connected.
func (c *Conn) Opened() time.Time { return c.opened }

// Stats counts what the connection did so far.
func (c *Conn) Stats() ConnStats {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.stats
}

// Kill cuts the connection off. Requests that the Device has are finished, but nobody hears of
// them.
func (c *Conn) Kill() { c.die(errKilled) }
