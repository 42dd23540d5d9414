package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/internal/connlimit"
	"github.com/sheepdog-go/sheepdog/vdi/sheepdog"
)

const (
	// Bounds on the requests under way. Beyond them a connection is not read.
	bytesMax     = 256 << 20 // of all connections, unless Config.BytesMax is less
	connBytesMax = 16 << 20
	requestsMax  = 64 // of one connection
	// Each connection may have one request of spareBytes that does not count for bytesMax.
	spareBytes = 64 << 10

	// A client has stallMax to send a payload or to take an answer. It has stallMin while others
	// wait for memory.
	stallMin = 2 * time.Second
	stallMax = time.Minute
)

// conn is a client's connection.
type conn struct {
	*Server
	nc     net.Conn
	ctx    context.Context // ends with the connection
	hangUp context.CancelFunc
	denied error
	who    func() owner

	room    *semaphore.Weighted
	spare   atomic.Bool // in use
	sending *semaphore.Weighted

	carriesData atomic.Bool // it has read, written or flushed a locked disk

	uses map[*lock]bool // guarded by locks.mu
	seen sync.Map       // the generation of each vid that was read without a lock
}

// request is a request on its way to its answer.
type request struct {
	sheepdog.Request
	data   []byte // the payload, or room for the answer's data
	answer sheepdog.Answer
}

func (r *request) has(flag uint16) bool { return r.Flags&flag != 0 }

// serve reads a connection's requests until it ends.
func (s *Server) serve(nc net.Conn) {
	c := &conn{
		Server: s, nc: nc, denied: s.cfg.Admit(nc), who: sync.OnceValue(func() owner { return ownerOf(nc) }),
		room: semaphore.NewWeighted(connBytesMax), sending: semaphore.NewWeighted(1), uses: map[*lock]bool{},
	}
	c.ctx, c.hangUp = context.WithCancel(s.ctx)
	context.AfterFunc(c.ctx, func() { nc.Close() })
	if _, ok := errors.AsType[*connlimit.Refusal](c.denied); ok {
		c.hangUp() // a client connects again, but it would pass a refusal on to its guest
	}
	if c.denied != nil {
		defer time.AfterFunc(stallMin, c.hangUp).Stop() // time enough to hear the refusal
	}
	var answering sync.WaitGroup
	for c.ctx.Err() == nil {
		r, free, err := c.receive()
		if err != nil {
			break
		}
		answering.Go(func() {
			defer free()
			c.send(r, c.handle(r))
		})
	}
	c.hangUp()
	answering.Wait()
	if len(c.uses) > 0 {
		s.locks.leave(c)
	}
}

// receive reads a request. free gives its memory back.
func (c *conn) receive() (r *request, free func(), err error) {
	var f sheepdog.Frame
	if _, err := io.ReadFull(c.nc, f[:]); err != nil {
		return nil, nil, err
	}
	r = &request{Request: f.Request()}
	r.Repair()
	if r.Length > sheepdog.StoredInodeBytes {
		err := fmt.Errorf("%w: no object has %d bytes", sheepdog.Invalid, r.Length)
		c.send(r, err)
		return nil, nil, err
	}
	if free, err = c.reserve(int64(r.Length)); err != nil {
		return nil, nil, err
	}
	r.data = make([]byte, r.Length)
	if r.has(sheepdog.FlagWrite) {
		if err := c.transfer(r.data, c.nc.Read, c.nc.SetReadDeadline); err != nil {
			free()
			return nil, nil, err
		}
	}
	return r, free, nil
}

// reserve waits until a request of n bytes fits the bounds.
func (c *conn) reserve(n int64) (free func(), err error) {
	share := max(n, connBytesMax/requestsMax)
	if err := c.room.Acquire(c.ctx, share); err != nil {
		return nil, err
	}
	if n <= spareBytes && c.spare.CompareAndSwap(false, true) {
		return func() { c.spare.Store(false); c.room.Release(share) }, nil
	}
	n = max(n, spareBytes) // a request without data has a goroutine, too
	if !c.memory.TryAcquire(n) {
		c.starved.Add(1)
		defer c.starved.Add(-1)
		if err := c.memory.Acquire(c.ctx, n); err != nil {
			return nil, err
		}
	}
	return func() { c.memory.Release(n); c.room.Release(share) }, nil
}

// transfer reads or writes all of p, unless the client stalls.
func (c *conn) transfer(p []byte, move func([]byte) (int, error), deadline func(time.Time) error) error {
	if len(p) == 0 {
		return nil
	}
	defer deadline(time.Time{})
	start := time.Now()
	deadline(start.Add(stallMin))
	for len(p) > 0 {
		n, err := move(p)
		p = p[n:]
		if errors.Is(err, os.ErrDeadlineExceeded) && c.starved.Load() == 0 && time.Since(start) < stallMax {
			deadline(time.Now().Add(stallMin))
		} else if err != nil {
			return err
		}
	}
	return nil
}

// send answers a request. A node that stops sends nothing, so the client repeats the request.
func (c *conn) send(r *request, err error) {
	if errors.Is(err, client.ErrClosed) || c.Server.ctx.Err() != nil || c.sending.Acquire(c.ctx, 1) != nil {
		c.hangUp()
		return
	}
	defer c.sending.Release(1)
	a := r.answer
	switch a.Result = resultOf(err); a.Result {
	case sheepdog.Success:
		if r.Op == sheepdog.OpRead || r.Op == sheepdog.OpReadVDIs {
			a.Length = r.Length
		}
	case sheepdog.ReadOnly: // part of every snapshot
	default:
		c.complain(fmt.Errorf("request %#02x: %w", uint8(r.Op), err))
	}
	for _, p := range [][]byte{a.Frame(r.Request)[:], r.data[:a.Length]} {
		if c.transfer(p, c.nc.Write, c.nc.SetWriteDeadline) != nil {
			c.hangUp()
			return
		}
	}
}

// complain logs the reason for a refusal, of which the client gets only a number. The server logs
// one reason a second at most.
func (c *conn) complain(err error) {
	if now := time.Now().Unix(); c.logged.Swap(now) != now {
		c.cfg.Logger.Warn("refused a client of the Sheepdog protocol", "client", c.nc.RemoteAddr(), "err", err,
			"next", "check which program connects from that address")
	}
}
