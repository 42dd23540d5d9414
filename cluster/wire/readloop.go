package wire

import (
	"errors"
	"fmt"
	"io"
	"time"
)

// readLoop handles a connection's frames. Its state is not on its goroutine's stack, so that
// another goroutine can continue if a drive hangs in a write to its journal.
type readLoop struct {
	c        *Conn
	r        reader
	b        Batch
	f        Frame // one for all frames: handlers keep nothing of it
	err      error
	slow     arrival
	load     saturation
	socket   *socketReader // beneath r; nil: there is none
	last     Kind          // of the last frame
	batched  int           // bytes
	arriving int           // bytes that are charged to the account
}

func newReadLoop(c *Conn) *readLoop {
	l := &readLoop{c: c, r: reader{nc: c.nc, buf: make([]byte, readBufFirst), max: readBufBytes}}
	if c.raw != nil {
		l.r.nc = SocketReader(c.raw)
	}
	from := l.r.nc
	if t, ok := from.(*TLSConn); ok {
		from = t.under.from
	}
	l.socket, _ = from.(*socketReader)
	if c.account != nil {
		l.r.reserve = func(n int) error {
			err := c.awaitRoom(n, &l.b)
			if err == nil {
				l.arriving = n
			}
			return err
		}
	}
	return l
}

// run returns when the connection has ended, or the goroutine was replaced.
func (l *readLoop) run() {
	c, successor := l.c, l.run
	for l.b.End(); l.err == nil; { // a successor finds a batch that was begun
		if !c.account.Fits(0) {
			l.b.End()
			c.Written() // a client that takes no answers gets no more
		}
		if l.err = l.fill(); l.err != nil {
			break
		}
		l.handleFrames()
		l.slow.progressed(c, &l.r, &l.b)
		if l.r.bulk && l.batched < batchBytes && c.raw != nil && hasArrived(c.raw) {
			continue
		}
		if l.batched = 0; !l.b.EndOrReplace(successor) {
			return
		}
	}
	l.b.End()
	err := l.err
	if errors.Is(err, io.EOF) {
		err = fmt.Errorf("%s closed the connection", c.RemoteAddr())
	}
	c.Close(err)
	c.mu.Lock()
	err = c.err
	c.mu.Unlock()
	c.h.Closed(c, err)
	c.account.Add(-l.arriving)
}

// handleFrames handles the frames that have arrived completely.
func (l *readLoop) handleFrames() {
	for {
		var ok bool
		if l.f, ok, l.err = l.r.next(); l.err != nil || !ok {
			return
		}
		l.c.account.Add(-l.arriving)
		l.slow.began, l.arriving = time.Time{}, 0
		l.batched += len(l.f.Data)
		l.last = l.f.Kind
		l.c.h.Frame(l.c, &l.f, &l.b)
		if l.f.buf != nil {
			l.f.buf.Release()
		}
		if l.b.ripe() {
			l.b.End()
		}
	}
}
