package nbd

import (
	"context"
	"errors"
	"io"
	"time"
)

// gate is the one way to the Device. It alone decides whether a request may begin.
//
// It may not where its client may have sent it again elsewhere. A client that takes its connection
// for dead (the kernel does after its I/O timeout, when a cluster stands still) ends it, sends
// again by another what was not answered, and then writes something newer there. What it sent by
// this one may lie in the socket unread all the time, the end of the stream behind it. When the
// reader goes on, none of that may be written: it would come after what is newer. So where the
// reader was held up for long, the gate keeps changes until the reader has read all that there is:
// then it is known whether the client has left.
type gate struct {
	c           *Conn
	dev         Device
	blockStatus bool // the Device understands OpBlockStatus

	taken uint64      // requests taken from the client so far
	late  bool        // the reader was held up, and what it reads may have lain there
	kept  requestList // changes that came late

	batch   bool  // there is one: what is answered within it is sent at its end
	bytes   int64 // what the batch moves
	pushing bool  // something was submitted since the last Push
}

// lateAfter is for how long the reader may be held up before what it reads may be stale: shorter
// than any client's patience.
const lateAfter = 100 * time.Millisecond

// pushBytes ends a batch early: what it moves should still be in the processor's cache when it is
// sent.
const pushBytes = 256 << 10

// accept counts a request as in flight. From here on it ends only by being answered.
func (g *gate) accept(r *Request) {
	g.taken++
	r.state = requestSubmitted
	g.begin()
}

// begin begins a batch, unless there is one.
func (g *gate) begin() {
	if !g.batch {
		g.batch = true
		g.c.out.hold(true)
	}
}

// submit gives the Device a request that was taken, at once or when it is known that its client is
// there.
func (g *gate) submit(r *Request) {
	if r.Op.changes() && g.stale() {
		g.kept.push(r)
		return
	}
	g.give(r)
}

// give gives the Device a request.
func (g *gate) give(r *Request) {
	if g.c.life.gone() {
		r.Queue(context.Canceled)
		return
	}
	g.pushing = true
	g.bytes += r.cost
	g.dev.Submit(r) // it may be somebody else's from here on
	if g.bytes >= pushBytes {
		g.push()
	}
}

// push ends the batch: the Device starts what it gathered, and what is answered already is sent.
func (g *gate) push() {
	if g.pushing {
		g.pushing = false
		g.dev.Push()
	}
	if g.batch {
		g.batch, g.bytes = false, 0
		g.c.out.hold(false)
		g.c.out.flush()
	}
}

// stale says whether a request that has just been read may be one that its client has given up.
func (g *gate) stale() bool {
	if !g.late && time.Since(g.c.in.arrived) <= lateAfter {
		return false
	}
	// nobody knows when all is read: the socket beneath is asked
	if g.c.tr.blind() && !g.c.tr.left() {
		return false
	}
	g.late = true
	return true
}

// readOn takes that the reader reads again, after whatever held it up.
func (g *gate) readOn() { g.late = g.late || time.Since(g.c.in.arrived) > lateAfter }

// caughtUp gives the Device what was kept, unless the client has left. The reader calls it when it
// has read all that there is, and before it waits for budget, of which what is kept has some.
func (g *gate) caughtUp() error {
	g.late = false
	if g.kept.first == nil {
		return nil
	}
	for g.kept.first != nil {
		if g.c.tr.left() { // also while it is being done
			return io.EOF
		}
		g.giveKept()
	}
	g.push()
	return nil
}

func (g *gate) giveKept() {
	r := g.kept.pop()
	g.begin()
	g.give(r)
}

// shut ends the last batch. What is kept is done for a client that said goodbye: it waits for that,
// or at least wants it done.
func (g *gate) shut(err error) {
	if errors.Is(err, errDisconnect) || errors.Is(err, errDraining) {
		for g.kept.first != nil {
			g.giveKept()
		}
	}
	if g.kept.first != nil {
		g.c.life.left.Store(true)
	}
	for r := g.kept.pop(); r != nil; r = g.kept.pop() {
		r.Queue(context.Canceled)
	}
	g.push()
}
