package nbd

import (
	"io"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/block"
)

// share is what a connection has of two budgets, its own and the server's. A request holds part of
// both from before its payload is read until its reply is on its way. Where there is no room the
// reader waits, and so, behind it, does the client.
type share struct {
	bytes    int64
	requests int
	buried   bool // the bytes are counted as those of the dead (dead.go)
}

// requestCost is charged to the budgets for each request besides its payload.
const requestCost = block.RequestCost

// admit waits until the budgets have room for a request.
func (c *Conn) admit(r *Request, cost int64) error {
	c.mu.Lock()
	ok := c.tryAdmit(cost)
	c.mu.Unlock()
	if !ok {
		if err := c.awaitRoom(cost); err != nil {
			return err
		}
	}
	r.cost = cost
	return nil
}

// awaitRoom ends when the budgets had room, and returns an error if the connection ended before.
func (c *Conn) awaitRoom(cost int64) error {
	if c.gate.kept.first != nil { // they hold budget
		if err := c.gate.caughtUp(); err != nil {
			return err
		}
	}
	c.gate.push()
	c.in.unstall() // it is the client who waits for us now
	ok, gone := false, false
	var look atomic.Bool
	timer := time.AfterFunc(leftEvery, func() { look.Store(true); c.wakeReader() })
	defer timer.Stop()
	defer c.srv.budget.Forget(c.wake)
	c.waitUntil(func() bool {
		if c.life.broken() {
			return true
		}
		if look.Swap(false) {
			if gone = c.tr.left(); gone {
				return true
			}
			timer.Reset(leftEvery)
		}
		if c.roomFor(cost) {
			// Who does not read waits for himself alone: he wakes when his socket takes something.
			if !c.out.blocked {
				c.srv.budget.Await(c.wake, c.share.bytes, cost)
			}
			ok = c.tryAdmit(cost)
		}
		return ok
	})
	switch {
	case gone:
		return io.EOF // what lies in the socket must not begin, either (gate.go)
	case !ok:
		return c.life.cause()
	}
	return nil
}

// tryAdmit takes what a request needs, if there is room. Under mu.
func (c *Conn) tryAdmit(cost int64) bool {
	if !c.roomFor(cost) || !c.srv.budget.TryReserve(c.share.bytes, cost) {
		return false
	}
	c.share.bytes += cost
	c.share.requests++
	return true
}

// roomFor tells whether the connection's own bounds allow a request. One request always is. Under
// mu.
func (c *Conn) roomFor(cost int64) bool {
	cfg := &c.srv.cfg
	return c.share.bytes == 0 || c.share.bytes+cost <= cfg.MaxConnBytes && c.share.requests < cfg.MaxRequests
}

// release undoes admit for a request that never began.
func (c *Conn) release(r *Request) {
	c.mu.Lock()
	c.giveBack(r.cost, 1)
	c.mu.Unlock()
	r.free()
}

// giveBack returns what requests held. Under mu.
func (c *Conn) giveBack(bytes int64, requests int) {
	c.share.requests -= requests
	c.share.bytes -= bytes
	if c.share.buried {
		c.srv.deadBytes.add(c.asked, -bytes)
	} else {
		c.srv.budget.Give(bytes)
	}
}

// bury takes what a connection holds whose client has left out of the server's budget.
func (c *Conn) bury() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.share.buried {
		return
	}
	c.share.buried = true
	c.srv.deadBytes.add(c.asked, c.share.bytes)
	c.srv.budget.Give(c.share.bytes)
}
