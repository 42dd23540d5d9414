package replica

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// Tenants take turns at a node (T9). While it serves more than one party, each tenant has a window
// of requests under way, and the rest wait in order. All windows have one size, so more VDIs or
// deeper queues give it no more requests under way. The VDIs of no tenant are one party, which
// never waits.
//
// A request that waits here is like one that is still in the network: nothing is decided about it.

const (
	// windowPerDrive is the size of a tenant's window, for each drive of the node. A request takes
	// one place, and another for each placeBytes.
	windowPerDrive = 8
	placeBytes     = 256 << 10
	// sharedFor is how long the node counts as shared after requests of two parties. A guest that
	// waits for each request comes to a node rarely, and the more rarely the busier it is.
	sharedFor = time.Second
	// turnPeriod bounds a turn: a request loses its places after one or two periods. So a slow
	// drive or a silent replica cannot stop a tenant's requests to other groups.
	turnPeriod = 100 * time.Millisecond
)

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
	window  int
	period  int64  // the number of the present one
	taken   [2]int // places, by the parity of the period in which they were taken
	waiting []*wire.Request
	timed   bool // a timer will call admit
}

// tenantTurn is the places of one request.
type tenantTurn struct {
	line   *line
	period int64
	places int
}

// hasTurn reports whether a request may go to its group now. Otherwise it does so later.
func (e *Engine) hasTurn(r *wire.Request) bool {
	m := e.agreed()
	if len(m.Tenants) == 0 || !m.AtLevel(5) {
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
	if l.advance(now); len(l.waiting) == 0 && l.take(r) {
		return true
	}
	l.waiting = append(l.waiting, r)
	l.watch()
	return false
}

func (e *Engine) shared(now time.Duration) bool {
	return now-time.Duration(e.fair.switched.Load()) < sharedFor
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

// advance frees the places that were taken before the last period. mu is held.
func (l *line) advance(now time.Duration) {
	period := int64(now / turnPeriod)
	if period <= l.period {
		return
	}
	if l.taken[period%2] = 0; period > l.period+1 {
		l.taken = [2]int{}
	}
	l.period, l.window = period, windowPerDrive
	if stores := l.e.cfg.Stores; stores != nil {
		l.window *= max(len(stores()), 1)
	}
}

// take gives a request its places, unless the window is full. mu is held.
func (l *line) take(r *wire.Request) bool {
	if l.taken[0]+l.taken[1] >= l.window {
		return false
	}
	t := &tenantTurn{l, l.period, 1 + (len(r.Data)+len(r.Dst))/placeBytes}
	l.taken[t.period%2] += t.places
	r.Turn = t
	return true
}

// watch keeps a timer running while requests wait. mu is held.
func (l *line) watch() {
	if l.queued.Store(len(l.waiting) > 0); len(l.waiting) == 0 || l.timed {
		return
	}
	l.timed = true
	time.AfterFunc(turnPeriod, func() {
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
	if t.period >= l.period-1 {
		l.taken[t.period%2] -= t.places
	}
	l.admit(b)
}

// admit passes on the requests that fit into the window, or all if the node is no longer shared. It
// is called with mu held, and releases it.
func (l *line) admit(b *wire.Batch) {
	now, n := l.e.now(), 0
	l.advance(now)
	all := !l.e.shared(now) || l.e.ctx.Err() != nil
	for n < len(l.waiting) && (all || l.take(l.waiting[n])) {
		n++
	}
	ready := l.waiting[:n:n]
	l.waiting = l.waiting[n:]
	l.watch()
	l.mu.Unlock()
	for i, r := range ready {
		ready[i] = nil
		g := l.e.group(state.GroupID(r.Group))
		g.mu.Lock()
		g.handleParked(r, b)
		g.mu.Unlock()
	}
}
