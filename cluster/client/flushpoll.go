package client

import (
	"slices"
	"sync/atomic"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// A session's first flush, and each flush of a shared VDI, covers what other clients wrote. That
// may be in any group of the VDI. So each primary is asked once to flush all of them that it leads
// (wire.FlushPoll). For the groups that it confirms, the answer counts as that of a flush.
//
// Of the others, a few are flushed one by one. These scouts wait for whatever is in the way, and
// then the rest is polled again. If all were sent, the disks of a host that boots during a failover
// would hold hundreds of thousands of calls, and use up the processors by tending them.

const (
	// pollMin is from how many groups of one primary on a poll is worth its round trip.
	pollMin   = 8
	scoutsMax = 16
)

// flushPoll is the question to one primary.
type flushPoll struct {
	call
	flushes []*groupFlush // in the order of their groups; each has the term that it was polled under
	term    uint64        // of the first one
}

// poll sends the flushes of groups to which the session itself has not written.
func (s *session) poll(list []*groupFlush, b *wire.Batch) {
	type primary struct {
		node state.NodeID
		pool uint16
	}
	m := s.c.Map()
	var order []primary
	polls := map[primary][]*groupFlush{}
	for _, f := range list {
		g := f.pollable(m)
		if g == nil {
			s.c.dispatch(&f.call, b)
			continue
		}
		f.req.Term = g.Term
		key := primary{g.Primary.Node, g.ID.Pool()}
		if polls[key] == nil {
			order = append(order, key)
		}
		polls[key] = append(polls[key], f)
	}
	for _, key := range order {
		q := &flushPoll{flushes: polls[key]}
		q.begin(s, q)
		if len(q.flushes) < pollMin || key.node == state.NoNode {
			s.scout(q.flushes, b)
			continue
		}
		slices.SortFunc(q.flushes, func(a, b *groupFlush) int { return a.group().Index() - b.group().Index() })
		poll := wire.FlushPoll{Groups: wire.NewGroupBits(m.Pool(key.pool).PGs)}
		for _, f := range q.flushes {
			poll.Groups.Set(f.group().Index())
			poll.Terms = wire.WithTerm(poll.Terms, f.req.Term)
		}
		first := &q.flushes[0].req
		q.term, q.req.Kind, q.req.Flags, q.req.Group = first.Term, wire.KindFlush, wire.FlagPoll, first.Group
		q.req.IO.CRCs = poll.Append(nil)
		s.c.dispatch(&q.call, b)
	}
}

// pollable returns the group of a flush, if dispatch would send it to another process as soon as
// the group has a primary.
func (f *groupFlush) pollable(m *state.Map) *state.Group {
	home, known := f.s.home(m, f.group())
	g := m.Group(home)
	if !known || g == nil || home != f.group() || f.heldBy(g) != f.sg || f.sg.resumes.Load() != g.Resumes ||
		f.s.c.cfg.Local != nil && g.Primary.Node == f.s.c.cfg.LocalNode || f.s.deadErr() != nil {
		return nil
	}
	return g
}

func (q *flushPoll) waitedBy(gone *atomic.Bool) bool { return q.flushes[0].waitedBy(gone) }

func (q *flushPoll) heldBy(*state.Group) *sgroup { return nil }

// ready: a poll is not sent under another term, and so to no other primary.
func (q *flushPoll) ready(g *state.Group, b *wire.Batch) bool {
	if g.ID == q.flushes[0].group() && g.Term == q.term {
		return true
	}
	q.settled(nil, b)
	return false
}

// Answered repeats a poll only if the node could not have served any of its groups.
func (q *flushPoll) Answered(r *wire.Request, b *wire.Batch) {
	switch r.Status {
	case wire.StatusOK, wire.StatusBehind, wire.StatusBusy:
		q.call.Answered(r, b)
	default:
		q.settled(nil, b)
	}
}

func (q *flushPoll) acknowledged(b *wire.Batch) {
	var rest []*groupFlush
	for _, f := range q.flushes {
		if wire.GroupBits(q.req.Dst).Has(f.group().Index()) {
			f.req.IO.Index = q.req.IO.Index
			f.acknowledged(b)
		} else {
			rest = append(rest, f)
		}
	}
	q.s.scout(rest, b)
}

func (q *flushPoll) settled(err error, b *wire.Batch) {
	if err == nil {
		q.s.scout(q.flushes, b)
		return
	}
	for _, f := range q.flushes { // they meet the error themselves
		q.s.c.dispatch(&f.call, b)
	}
}

// scouts are single flushes that others wait for.
type scouts struct {
	left atomic.Int32
	rest []*groupFlush
}

// scout sends the first few flushes, and has the rest polled when these have ended.
func (s *session) scout(list []*groupFlush, b *wire.Batch) {
	var sc *scouts
	if len(list) > scoutsMax {
		sc = &scouts{rest: list[scoutsMax:]}
		sc.left.Store(scoutsMax)
		list = list[:scoutsMax]
	}
	for _, f := range list {
		f.scouts = sc
		s.c.dispatch(&f.call, b)
	}
}

// ended counts the end of a scout. sc may be nil.
func (sc *scouts) ended(s *session, b *wire.Batch) {
	if sc != nil && sc.left.Add(-1) == 0 {
		s.poll(sc.rest, b)
	}
}
