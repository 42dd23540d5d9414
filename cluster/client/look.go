package client

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// Trims, zeros and maps of large ranges look ahead: each node is asked once which of the next
// objects hold nothing (wire.KindVacant). These are done then, by nobody. All others go to their
// primaries one by one, as always, and so does everything of which a node did not say that it is
// vacant, for whatever reason: what can go wrong goes wrong there.
//
//	object  0   1   2   3   4   5   6   7
//	        ├── looked at: first, n ───┤
//	node 1  ·   1   ·   ·   1   ·   ·        1: vacant
//	node 2  1   ·   ·   0   ·   ·   1
//	node 3  ·   ·   1   ·   ·   0   ·
//	        skipped     piece   piece  the next look
//
// A write that was acknowledged and lost may be sent again to an object that a node found vacant
// (R17). So nobody is asked while the session has something to send again. An answer that was given
// under a newer map than the question does not count: groups may have resumed with that map. A
// disk's view is often behind, so there it counts once that map is here and has the same groups.
type look struct {
	op    *Op
	first uint32
	n     uint32     // objects looked at
	under *state.Map // that it was asked under
	left  atomic.Int32

	mu     sync.Mutex // guards what follows until nobody is left
	vacant [wire.VacantMost / 8]byte
}

const (
	// lookMin is from how many objects on it is worth a question. The first one is about lookFirst;
	// as long as all are vacant each next one is about lookGrowth times as many, up to
	// wire.VacantMost.
	lookMin    = 8
	lookFirst  = 64
	lookGrowth = 16
	// lookAwaitMax bounds the wait for the map that an answer was given under.
	lookAwaitMax = time.Second
)

var looks = sync.Pool{New: func() any { return new(look) }}

// nothing says how many bytes from op.next on hold nothing, up to end. known is false while that is
// being asked: issue is called again then.
func (op *Op) nothing(end uint64, b *wire.Batch) (n uint64, known bool) {
	l, at := op.look, uint32(op.next/objectSize)
	if l != nil && l.left.Load() > 0 {
		return 0, false
	}
	if l == nil || at-l.first >= l.n {
		objects := (end-1)/objectSize - uint64(at) + 1
		if objects < lookMin {
			return 0, true
		}
		m := op.looksBy()
		if m == nil {
			return 0, true
		}
		op.ask(at, objects, m, b)
		return 0, false
	}
	for at-l.first < l.n && l.isVacant(at) {
		at++
	}
	if stop := min(end, uint64(at)*objectSize); stop > op.next {
		n = stop - op.next
	}
	return n, true
}

// looksBy is the map to look ahead by; nil: the Op has to go to every object.
func (op *Op) looksBy() *state.Map {
	s, m := op.s, op.s.c.cfg.Maps.Map()
	changes := op.Kind == wire.KindTrim || op.Kind == wire.KindZero && !op.Provision
	switch {
	case op.Kind != wire.KindExtents && !changes:
	case changes && s.shared: // done once (changeid.go), which all replicas have to know
	case !s.losses.any.Load() && s.wholeAt(m):
		return m
	}
	return nil
}

// wholeAt is whole, but quick where the map has not changed.
func (s *session) wholeAt(m *state.Map) bool {
	if s.groups.wholeAt.Load() == m.Index {
		return true
	}
	if !s.whole(m) {
		return false
	}
	s.groups.wholeAt.Store(m.Index)
	return true
}

// ask begins a look at objects from first on, of which the Op has so many left.
func (op *Op) ask(first uint32, left uint64, m *state.Map, b *wire.Batch) {
	l := op.look
	n := uint64(lookFirst)
	if l == nil {
		l = looks.Get().(*look)
		l.op, op.look = op, l
		if op.Sparse {
			n *= lookGrowth
		}
	} else if l.allVacant() {
		n = uint64(l.n) * lookGrowth
	}
	l.first, l.n = first, uint32(min(n, left, wire.VacantMost))
	clear(l.vacant[:])
	l.under = m
	var list callList
	var asked []state.NodeID
	for i := range l.n {
		home, _ := op.s.home(m, state.GroupOf(op.s.pool, op.s.root, first+i))
		g := m.Group(home)
		if g != nil && g.Primary.Node != state.NoNode && !slices.Contains(asked, g.Primary.Node) {
			asked = append(asked, g.Primary.Node)
			list.push(l.question(m, g))
		}
	}
	l.left.Store(int32(list.n) + 1)
	op.left.Add(1)
	for p := list.pop(); p != nil; p = list.pop() {
		op.s.c.dispatch(p, b)
	}
	l.answered(b)
}

// question is what one primary is asked, as one of many groups that it may be primary of.
type question struct {
	call
	look *look
}

func (l *look) question(m *state.Map, g *state.Group) *call {
	s, q := l.op.s, &question{look: l}
	q.begin(s, q)
	q.node = g.Primary.Node
	r := &q.req
	r.Kind, r.Group = wire.KindVacant, uint32(g.ID)
	r.IO = wire.IO{Key: uint64(s.root)<<32 | uint64(l.first), Len: l.n}
	if since := l.op.Since; l.op.Kind == wire.KindExtents && since.Vid != 0 {
		r.IO.SetSince(since.Vid, since.Gen)
	}
	r.Dst = make([]byte, wire.VacantBytes(l.n))
	return &q.call
}

func (q *question) waitedBy(gone *atomic.Bool) bool { return q.look.op.Gone == gone }

func (q *question) heldBy(*state.Group) *sgroup { return nil }

// ready: if the map has moved on it is not asked.
func (q *question) ready(g *state.Group, b *wire.Batch) bool {
	if g.Primary.Node == q.node {
		return true
	}
	q.settled(nil, b)
	return false
}

// Answered: it is not asked again, whatever the answer.
func (q *question) Answered(r *wire.Request, b *wire.Batch) {
	if r.Status == wire.StatusOK {
		q.acknowledged(b)
		return
	}
	q.settled(nil, b)
}

func (q *question) acknowledged(b *wire.Batch) {
	l, c, index := q.look, q.s.c, q.req.Done.Index
	switch {
	case q.outdatedIn(l.under): // the session has yet to follow that map
	case index <= l.under.Index:
		q.count()
	case l.under.IsDiskView() && c.apart(func(b *wire.Batch) {
		ctx, cancel := context.WithTimeout(c.ctx, lookAwaitMax)
		defer cancel()
		if m, err := c.WaitMap(ctx, index); err == nil && sameSlice(m.Groups, l.under.Groups) && sameSlice(m.VDIs, l.under.VDIs) &&
			sameSlice(m.Sessions, l.under.Sessions) && sameSlice(m.Transfers, l.under.Transfers) {
			q.count()
		}
		l.answered(b)
	}):
		return
	}
	l.answered(b)
}

// count adds the answer to the look.
func (q *question) count() {
	l := q.look
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, bits := range q.req.Dst {
		l.vacant[i] |= bits
	}
}

func (q *question) settled(_ error, b *wire.Batch) { q.look.answered(b) }

// answered has the Op go on when everybody has answered.
func (l *look) answered(b *wire.Batch) {
	op, long := l.op, l.n == wire.VacantMost
	if l.left.Add(-1) > 0 {
		return
	}
	// one of a million, maybe: whoever answers has others to serve
	if long && op.s.c.apart(op.goOn) {
		return
	}
	op.goOn(b)
}

// goOn makes more pieces.
func (op *Op) goOn(b *wire.Batch) {
	if !op.issued.Load() {
		op.issue(b)
	}
	op.release(b)
}

// apart has f done by a goroutine of its own, unless the Client is closed.
func (c *Client) apart(f func(b *wire.Batch)) bool {
	return c.spawn(func() {
		var b wire.Batch
		f(&b)
		b.End()
	})
}

// isVacant is valid when nobody is left.
func (l *look) isVacant(object uint32) bool {
	i := object - l.first
	return l.vacant[i/8]>>(i%8)&1 != 0
}

func (l *look) allVacant() bool {
	for i := range l.n {
		if !l.isVacant(l.first + i) {
			return false
		}
	}
	return true
}
