package replica

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/load"
)

// Tenants take turns at a node (T9). While it serves more than one party, each tenant has a window
// of requests under way, and the rest wait. All windows have one size, so more VDIs or deeper
// queues give it no more requests under way. Its VDIs get the free places in rotation, so that none
// waits behind the queue of another (R41). The VDIs of no tenant are one party, which never waits.
//
// A request that waits here is like one that is still in the network: nothing is decided about it.

// fairness knows who uses the node.
type fairness struct {
	lines    sync.Map             // tenant's name → *line
	last     atomic.Pointer[line] // of the latest request; nil: of no tenant
	switched atomic.Int64         // when that last changed, as time since start
}

// line is the requests of one tenant.
type line struct {
	e      *Engine
	queued atomic.Bool // waiting is not empty

	mu      sync.Mutex // guards what follows; no other lock is held
	turns   load.Turns
	waiting [][]*wire.Request // a queue for each VDI, none empty; the first one is served next
	timed   bool              // a timer will call admit
}

// tenantTurn is the places of one request.
type tenantTurn struct {
	line *line
	turn load.Turn
}

// hasTurn reports whether a request may go to its group now. Otherwise it does so later.
func (e *Engine) hasTurn(r *wire.Request) bool {
	m := e.agreed()
	if len(m.Tenants) == 0 {
		return true
	}
	l, now := e.lineOf(m, r.IO.Vid), e.now()
	if e.fair.last.Load() != l {
		e.fair.last.Store(l)
		e.fair.switched.Store(int64(now))
	}
	if l == nil || r.Kind == wire.KindFlush || !e.shared(now) && !l.queued.Load() { // flushes share their syncs
		return true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.turns.Advance(now, l.e.driveCount); len(l.waiting) == 0 && l.take(r) {
		return true
	}
	l.enqueue(r)
	l.watch()
	return false
}

// enqueue has a request wait behind those of its VDI. mu is held.
func (l *line) enqueue(r *wire.Request) {
	i := slices.IndexFunc(l.waiting, func(q []*wire.Request) bool { return q[0].IO.Vid == r.IO.Vid })
	if i < 0 {
		l.waiting = append(l.waiting, []*wire.Request{r})
	} else {
		l.waiting[i] = append(l.waiting[i], r)
	}
}

// dequeue takes the next request out, and moves its VDI to the end. mu is held.
func (l *line) dequeue() *wire.Request {
	q := l.waiting[0]
	r := q[0]
	q[0], l.waiting = nil, l.waiting[1:]
	if len(q) > 1 {
		l.waiting = append(l.waiting, q[1:])
	}
	return r
}

func (e *Engine) shared(now time.Duration) bool {
	return load.Shared(time.Duration(e.fair.switched.Load()), now)
}

// lineOf returns the line of a VDI's tenant; nil if it has none.
func (e *Engine) lineOf(m *state.Map, vid uint32) *line {
	v := m.VDI(vid)
	if v == nil {
		return nil
	}
	t := m.Tenant(state.TenantOf(v.Name))
	if t == nil {
		return nil
	}
	l, ok := e.fair.lines.Load(t.Name)
	if !ok {
		l, _ = e.fair.lines.LoadOrStore(t.Name, &line{e: e})
	}
	return l.(*line)
}

func (e *Engine) driveCount() int {
	if e.cfg.Stores == nil {
		return 0
	}
	return len(e.cfg.Stores())
}

// take gives a request its places, unless the window is full. mu is held.
func (l *line) take(r *wire.Request) bool {
	turn, ok := l.turns.Take(len(r.Data) + len(r.Dst))
	if ok {
		r.Turn = &tenantTurn{l, turn}
	}
	return ok
}

// watch keeps a timer running while requests wait. mu is held.
func (l *line) watch() {
	if l.queued.Store(len(l.waiting) > 0); len(l.waiting) == 0 || l.timed {
		return
	}
	l.timed = true
	time.AfterFunc(load.TurnPeriod, func() {
		var b wire.Batch
		l.mu.Lock()
		l.timed = false
		l.admit(&b)
		b.End()
	})
}

// Complete ends a turn.
func (t *tenantTurn) Complete(b *wire.Batch) {
	l := t.line
	l.mu.Lock()
	l.turns.End(t.turn)
	l.admit(b)
}

// admit passes on the requests that fit into the window, or all if the node is no longer shared. It
// is called with mu held, and releases it.
func (l *line) admit(b *wire.Batch) {
	now := l.e.now()
	l.turns.Advance(now, l.e.driveCount)
	all := !l.e.shared(now) || l.e.ctx.Err() != nil
	ready := make([]*wire.Request, 0, 8)
	for len(l.waiting) > 0 && (all || l.take(l.waiting[0][0])) {
		ready = append(ready, l.dequeue())
	}
	l.watch()
	l.mu.Unlock()
	for _, r := range ready {
		g := l.e.group(state.GroupID(r.Group))
		g.mu.Lock()
		g.handleParked(r, b)
		g.mu.Unlock()
	}
}
