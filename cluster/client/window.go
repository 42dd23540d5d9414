package client

import (
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/load"
)

// R37: large calls wait here while their path is full. load.Window decides how much it carries.
//
// A VDI has a window for each primary and direction. So a dead or slow primary holds up only its
// own groups, and reads do not wait for writes.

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

// window is a load.Window with the calls that wait for it.
type window struct {
	load.Window
	waiting callList
}

// place is a call's part of a window.
type place struct {
	load.Place
	w    *window // nil: it has none
	next bool    // the call has waited, and its turn has come
}

// enter reports whether a call may go to a primary now. Otherwise it is dispatched again later.
func (c *Client) enter(p *call, m *state.Map, node state.NodeID) bool {
	r := &p.req
	if !load.NeedsPlace(int64(r.IO.Len)) || r.Kind != wire.KindRead && r.Kind != wire.KindWrite || node == state.NoNode {
		return true
	}
	if _, ok := p.job.(*piece); !ok { // the group's other requests wait for what is sent again (R17)
		return true
	}
	key, now := windowKey{p.s, node, r.Kind == wire.KindRead}, time.Duration(c.now.Load())*tick
	c.windows.mu.Lock()
	defer c.windows.mu.Unlock()
	w := c.windows.all[key]
	if w == nil {
		w = &window{Window: load.NewWindow(&p.s.windowed)}
		c.windows.all[key] = w
	}
	w.Advance(now)
	if !p.place.next && (w.waiting.n > 0 || !w.HasRoom()) {
		if v := m.VDI(p.s.ident.Load().vid); key.reads && v != nil && len(m.FillsUnder(v)) > 0 {
			return true // it may wait for the source, which says nothing of the path
		}
		p.node = node
		w.waiting.push(p)
		return false
	}
	p.place = place{w: w, Place: w.Enter(now, int64(r.IO.Len))}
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
	now := time.Duration(c.now.Load()) * tick
	c.windows.mu.Lock()
	w.Leave(now, at.Place, bytes, answered)
	c.admitWaiting(w, b)
	c.windows.mu.Unlock()
}

// admitWaiting dispatches calls while the window has room. They take no place in it if the map
// sends them elsewhere by now. windows.mu is held, and released meanwhile.
func (c *Client) admitWaiting(w *window, b *wire.Batch) {
	for w.waiting.n > 0 && w.HasRoom() {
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
		switch now := time.Duration(now) * tick; {
		case w.waiting.n == 0:
			if w.Idle(now) {
				delete(c.windows.all, key)
			}
		case w.Stuck(now) || key.s.deadErr() != nil:
			w.Open(now)
			open = append(open, w)
		}
	}
	for _, w := range open {
		c.admitWaiting(w, b)
	}
}
