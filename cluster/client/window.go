package client

import (
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// R37: a VDI keeps only as much data under way as its path carries in a fraction of a second. The
// rest waits here, where it delays nobody else and is never sent twice.
//
// The path is not known, so it is measured: a window admits twice the bytes that were answered in
// the last 100 to 200 ms. It doubles with each round trip while answers come quickly, and shrinks
// as soon as a link, a drive or a processor makes them queue.
//
// A VDI has a window for each primary and direction. So a dead or slow primary holds up only its
// own groups, and reads do not wait for writes.

const (
	// windowedBytes is the size from which on a read or a write needs a place. A guest's queue of
	// smaller ones is short in bytes, and they are the requests whose cost counts.
	windowedBytes = 16 << 10
	// A window always admits windowLeast bytes, and one request. It admits a second one, which can
	// arrive at the primary while the first goes on to the secondaries, unless its VDI has
	// sessionCalls under way. Those keep the links busy, and more would only lengthen the queues.
	windowLeast  = 256 << 10
	sessionCalls = 6
	// Requests may also wait for something that is no queue, such as a group with too few copies.
	// A window that gets no answer for stuckAfter, and for stuckTimes as long as the last answer
	// took, stops counting them. It then admits twice as many, until an answer comes.
	stuckAfter = 4 * time.Second
	stuckTimes = 4
)

// windows are those of all sessions. One that is empty is forgotten.
type windows struct {
	mu  sync.Mutex // guards them and their fields; no other lock is taken under it
	all map[windowKey]*window
}

type windowKey struct {
	s     *session
	node  state.NodeID
	reads bool
}

// window counts in the client's ticks.
type window struct {
	s            *session
	calls, bytes int64 // under way
	round        int   // of the places that count
	waiting      callList

	tick     int64
	answered [2]int64 // bytes, in that tick and in the one before
	last     int64    // bytes of the last answer
	moved    int64    // when the last answer came, or the first request left
	took     int64    // how long that answer took
	opened   int64    // requests that are admitted because earlier ones are stuck
}

// place is a call's part of a window.
type place struct {
	w     *window // nil: it has none
	round int
	since int64
	next  bool // the call has waited, and its turn has come
}

func (w *window) advance(now int64) {
	switch passed := now - w.tick; {
	case passed == 1:
		w.answered = [2]int64{0, w.answered[0]}
	case passed > 1:
		w.answered = [2]int64{}
	}
	w.tick = max(w.tick, now)
}

// hasRoom leaves the last answer out of the measurement: on a slow path, two large ones may come
// together by chance.
func (w *window) hasRoom() bool {
	return w.calls < w.opened || w.calls < 2 && w.s.windowed < sessionCalls ||
		w.bytes < max(windowLeast, 2*(w.answered[0]+w.answered[1]-w.last))
}

// count changes what is under way.
func (w *window) count(calls, bytes int64) {
	w.calls, w.bytes = w.calls+calls, w.bytes+bytes
	w.s.windowed += calls
}

// enter reports whether a call may go to a primary now. Otherwise it is dispatched again later.
func (c *Client) enter(p *call, m *state.Map, node state.NodeID) bool {
	r := &p.req
	if r.IO.Len < windowedBytes || r.Kind != wire.KindRead && r.Kind != wire.KindWrite || node == state.NoNode {
		return true
	}
	if _, ok := p.job.(*piece); !ok { // the group's other requests wait for what is sent again (R17)
		return true
	}
	key, now := windowKey{p.s, node, r.Kind == wire.KindRead}, c.now.Load()
	c.windows.mu.Lock()
	defer c.windows.mu.Unlock()
	w := c.windows.all[key]
	if w == nil {
		w = &window{s: p.s}
		c.windows.all[key] = w
	}
	w.advance(now)
	if !p.place.next && (w.waiting.n > 0 || !w.hasRoom()) {
		if v := m.VDI(p.s.ident.Load().vid); key.reads && v != nil && len(m.FillsUnder(v)) > 0 {
			return true // it may wait for the source, which says nothing of the path
		}
		p.node = node
		w.waiting.push(p)
		return false
	}
	if w.calls == 0 {
		w.moved = now
	}
	w.count(1, int64(r.IO.Len))
	p.place = place{w: w, round: w.round, since: now}
	return true
}

// leave gives up a call's place, if it has one, and dispatches the calls that fit now.
func (p *call) leave(answered bool, b *wire.Batch) {
	at := p.place
	if at.w == nil {
		return
	}
	p.place = place{}
	c, w, bytes := p.s.c, at.w, int64(p.req.IO.Len)
	now := c.now.Load()
	c.windows.mu.Lock()
	w.advance(now)
	counts := at.round == w.round
	if counts {
		w.count(-1, -bytes)
	}
	if answered {
		w.answered[0] += bytes
		w.moved, w.last, w.opened = now, bytes, 0
		if counts {
			w.took = now - at.since
		}
	}
	c.admitWaiting(w, b)
	c.windows.mu.Unlock()
}

// admitWaiting dispatches calls while the window has room. They take no place in it if the map
// sends them elsewhere by now. windows.mu is held, and released meanwhile.
func (c *Client) admitWaiting(w *window, b *wire.Batch) {
	for w.waiting.n > 0 && w.hasRoom() {
		p := w.waiting.pop()
		c.windows.mu.Unlock()
		p.place.next = true
		c.dispatch(p, b)
		c.windows.mu.Lock()
	}
}

// tendWindows opens the windows that are stuck or belong to a dead session, and forgets idle ones.
func (c *Client) tendWindows(now int64, b *wire.Batch) {
	var open []*window
	c.windows.mu.Lock()
	defer c.windows.mu.Unlock()
	for key, w := range c.windows.all {
		switch quiet := now - w.moved; {
		case w.waiting.n == 0:
			if w.calls == 0 && quiet > ticks(time.Second) {
				delete(c.windows.all, key)
			}
		case quiet >= ticks(stuckAfter)+stuckTimes*w.took || key.s.deadErr() != nil:
			w.opened = 2 * max(w.calls, w.opened)
			w.count(-w.calls, -w.bytes)
			w.round, w.moved = w.round+1, now
			open = append(open, w)
		}
	}
	for _, w := range open {
		c.admitWaiting(w, b)
	}
}
