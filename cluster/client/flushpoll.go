package client

import (
	"slices"
	"sync/atomic"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// A session's first flush, and each flush of a shared VDI, covers what other clients wrote. That
// may be in any group of the VDI, but most groups have nothing to flush. So each primary is asked
// once which of its groups have nothing (wire.FlushPoll). For those, the answer counts as that of a
// flush. All others are flushed one by one, whatever the reason is.

// pollMin is from how many groups of one primary on a poll is worth its round trip.
const pollMin = 8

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
		if len(q.flushes) < pollMin {
			q.settled(nil, b)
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

// pollable returns the group of a flush, if dispatch would send it to another process at once.
func (f *groupFlush) pollable(m *state.Map) *state.Group {
	home, known := f.s.home(m, f.group())
	g := m.Group(home)
	if !known || g == nil || home != f.group() || f.heldBy(g) != f.sg || f.sg.resumes.Load() != g.Resumes ||
		g.Primary.Node == state.NoNode || g.Primary.Node == f.s.c.cfg.LocalNode {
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

// Answered: a poll is not repeated, whatever the answer is.
func (q *flushPoll) Answered(r *wire.Request, b *wire.Batch) {
	if r.Status == wire.StatusOK {
		q.acknowledged(b)
	} else {
		q.settled(nil, b)
	}
}

func (q *flushPoll) acknowledged(b *wire.Batch) {
	for _, f := range q.flushes {
		if wire.GroupBits(q.req.Dst).Has(f.group().Index()) {
			f.req.IO.Index = q.req.IO.Index
			f.acknowledged(b)
		} else {
			q.s.c.dispatch(&f.call, b)
		}
	}
}

// settled sends the flushes one by one. They meet the poll's error themselves.
func (q *flushPoll) settled(_ error, b *wire.Batch) {
	for _, f := range q.flushes {
		q.s.c.dispatch(&f.call, b)
	}
}
