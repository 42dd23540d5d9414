package wire

import (
	"time"

	"github.com/sheepdog-go/sheepdog/internal/connlimit"
)

// A client's connection is charged to an account for a large frame while that arrives, and for its
// answers until they are written. Its handler charges the time in between. Without room, the
// connection is not read.
//
// A host has connections for each of its VDIs, and one account for all. So a connection leaves as
// much room as its own requests hold, and a deep queue does not keep the other VDIs out (R41).

// A VDI's only request on a connection always fits, if it has loneBytes at most. Other VDIs may
// have filled the account, or the connection's part of it. The VDIs of a connection are told apart
// in loneSlots classes, which bounds what it holds beyond its account.
const loneBytes, loneSlots = 16 << 10, 16

// roomPause is how often a connection that waits for room tries again.
const roomPause = 2 * time.Millisecond

// ChargeTo bounds the connection's memory by an account. Call it before Start.
func (c *Conn) ChargeTo(a *connlimit.Account) { c.account = a }

// Account is nil if the connection's memory is not bounded by one.
func (c *Conn) Account() *connlimit.Account { return c.account }

// Charge charges n bytes of a VDI's request that is being handled, if they fit.
func (c *Conn) Charge(vid uint32, n int) error {
	if c.account == nil {
		return nil
	}
	ofVDI := &c.handledOf[vid%loneSlots]
	if n <= loneBytes && ofVDI.Load() == 0 {
		c.account.Add(n)
	} else if err := c.account.TakeLeaving(n, c.spare(n)); err != nil {
		return err
	}
	c.handled.Add(int64(n))
	ofVDI.Add(int64(n))
	return nil
}

// spare is the room that a request of n bytes must find beyond its own. It counts n once more,
// because an account's share shrinks by what it takes. A connection's only request needs none.
func (c *Conn) spare(n int) int {
	if held := int(c.handled.Load()); held > 0 {
		return held + n
	}
	return 0
}

// Discharge undoes Charge.
func (c *Conn) Discharge(vid uint32, n int) {
	if c.account != nil {
		c.handled.Add(-int64(n))
		c.handledOf[vid%loneSlots].Add(-int64(n))
		c.account.Add(-n)
	}
}

// chargeOutput brings the charge for unwritten answers up to date. mu is held.
func (c *Conn) chargeOutput() {
	if c.account == nil {
		return
	}
	unwritten := 0
	if !c.closed {
		if unwritten = c.queued; c.writing {
			unwritten += c.inWrite
		}
	}
	c.account.Add(unwritten - c.charged)
	c.charged = unwritten
}

// awaitRoom charges n bytes. It gives up after writeStallMax: the frame may never fit.
func (c *Conn) awaitRoom(n int, b *Batch) error {
	for end := time.Now().Add(writeStallMax); !c.account.Fits(n+c.spare(n)) && time.Now().Before(end); {
		b.End() // its requests hold room
		select {
		case <-c.ended:
			return c.err
		case <-time.After(roomPause):
		}
	}
	return c.account.Take(n)
}
