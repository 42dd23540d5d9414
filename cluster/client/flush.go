package client

import (
	"sync"
	"sync/atomic"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// round is one flush of all groups that have something to flush. Flushes that come while one is
// under way share the next.
type round struct {
	ops  *Op // waiting for it, linked by nextOp
	left int // groups that have not answered
	err  error
	// heard: somebody waits who passes on what was lost.
	heard bool
}

// flushes is what a session has to flush, and who waits for that.
type flushes struct {
	dirty    []*sgroup // with something to flush, those of the round under way not included
	inherit  bool      // the next round covers what predecessors wrote (R17); set until the first
	round    *round    // under way
	next     *round    // of those who came after it began
	lockstep lockstep
}

// clean says that nothing is left to flush.
func (f *flushes) clean() bool { return len(f.dirty) == 0 && f.round == nil }

// flush makes everything acknowledged before it durable. With nothing to do it is done at once.
func (s *session) flush(op *Op, b *wire.Batch) {
	s.mu.Lock()
	s.flushes.lockstep.flush()
	if s.losses.flush != nil && s.flushes.round == nil && !op.quiet {
		op.Err, s.losses.flush = s.losses.flush, nil
		s.mu.Unlock()
		s.c.Stats.Errors.Add(1)
		op.Done(op, b)
		return
	}
	if s.flushes.round != nil {
		if s.flushes.next == nil {
			s.flushes.next = new(round)
		}
		s.flushes.next.join(op)
		s.mu.Unlock()
		return
	}
	if len(s.flushes.dirty) == 0 && !s.flushes.inherit && !s.coversOthers() && s.deadErr() == nil {
		s.mu.Unlock()
		op.Done(op, b)
		return
	}
	r := new(round)
	r.join(op)
	s.begin(r, b)
}

func (r *round) join(op *Op) {
	op.nextOp, r.ops = r.ops, op
	r.heard = r.heard || !op.quiet
}

// begin starts a round. mu is held, and released.
func (s *session) begin(r *round, b *wire.Batch) {
	s.flushes.round = r
	// A dead session keeps nothing, so no group counts as dirty. That makes nothing durable.
	r.err = s.deadErr()
	if s.flushes.inherit || s.coversOthers() && r.ops != nil {
		s.inheritAll()
	}
	groups := s.flushes.dirty
	s.flushes.dirty = nil
	r.left = len(groups) + 1 // one for us, while we send
	upTo := s.changes.acks
	list := make([]*groupFlush, 0, len(groups))
	var others []*groupFlush // for the sake of other clients alone
	polls := len(groups) >= pollMin
	for _, sg := range groups {
		f := groupFlushes.Get().(*groupFlush)
		f.begin(s, f)
		f.sg, f.round, f.upTo, f.all = sg, r, upTo, sg.inherit
		f.bulk = sg.keep.last != nil && len(sg.keep.last.data) >= wire.BulkBytes
		f.req.Kind, f.req.Group = wire.KindFlush, uint32(sg.id)
		if polls && sg.inherit && sg.keep.first == nil {
			others = append(others, f)
		} else {
			list = append(list, f)
		}
	}
	s.mu.Unlock()
	s.c.Stats.FlushedGroup.Add(int64(len(groups)))
	for _, f := range list {
		s.c.dispatch(&f.call, b)
	}
	if others != nil {
		s.poll(others, b)
	}
	s.mu.Lock()
	s.roundDown(r, b)
}

// coversOthers says that a flush covers what other clients write. That is what NBD's multi-conn
// promises of a shared VDI, and an heir's virtual machine counts what it wrote on its last host as
// its own.
func (s *session) coversOthers() bool { return s.shared || s.heir != nil }

// inheritAll marks every group that may hold what an earlier session, or another client, wrote and
// did not flush. mu is held.
func (s *session) inheritAll() {
	s.flushes.inherit = false
	s.cover()
	for _, sg := range s.groups.all {
		sg.inherit = true
		s.markDirty(sg)
	}
}

// markDirty has the next flush cover a group. mu is held.
func (s *session) markDirty(sg *sgroup) {
	if !sg.isDirty {
		sg.isDirty = true
		s.flushes.dirty = append(s.flushes.dirty, sg)
	}
}

// groupFlush is the flush of one group.
type groupFlush struct {
	call
	sg    *sgroup
	round *round
	upTo  uint64 // acknowledgements it covers
	all   bool   // it covers predecessors too
	bulk  bool   // it follows bulk data, whose group may keep a connection's reader waiting

	scouts *scouts // that it is one of; nil: no flush waits for it
}

var groupFlushes = sync.Pool{New: func() any { return new(groupFlush) }}

// waitedBy: a flush is everybody's who waits for it.
func (f *groupFlush) waitedBy(gone *atomic.Bool) bool {
	for op := f.round.ops; op != nil; op = op.nextOp {
		if op.Gone == gone {
			return true
		}
	}
	return false
}

func (f *groupFlush) heldBy(g *state.Group) *sgroup { return f.s.sgroup(g.ID.Index()) }

func (f *groupFlush) ready(*state.Group, *wire.Batch) bool { return true }

func (f *groupFlush) acknowledged(b *wire.Batch) {
	f.s.mu.Lock()
	late := f.s.sgroup(f.group().Index()).outdated(&f.call)
	f.s.mu.Unlock()
	if late {
		f.s.c.repeat(&f.call, b)
		return
	}
	if f.s.barrier.Load() != 0 {
		f.s.c.barriers.pass(f.s, f.group(), f.req.IO.Index)
	}
	f.settled(nil, b)
}

func (f *groupFlush) settled(err error, b *wire.Batch) {
	s, sg, r := f.s, f.sg, f.round
	defer f.scouts.ended(s, b)
	s.mu.Lock()
	if err == nil {
		if sg.resending == nil { // it has items in hand
			s.account(-sg.keep.flushed(f.upTo))
		}
		if f.all {
			sg.inherit = false
		}
	} else if r.err == nil {
		r.err = err
	}
	sg.isDirty = false
	if sg.keep.first != nil || sg.inherit {
		s.markDirty(sg)
	}
	*f = groupFlush{}
	groupFlushes.Put(f)
	s.roundDown(r, b)
}

// roundDown counts an answer, and ends the round with the last one. mu is held, and released.
func (s *session) roundDown(r *round, b *wire.Batch) {
	if r.left--; r.left > 0 {
		s.mu.Unlock()
		return
	}
	if r.err == nil && s.losses.flush != nil && r.heard {
		r.err, s.losses.flush = s.losses.flush, nil
	}
	next := s.flushes.next
	s.flushes.round, s.flushes.next = nil, nil
	waits := s.changes.throttled.n > 0
	switch {
	case next != nil:
		s.begin(next, b)
	default:
		s.mu.Unlock()
	}
	if waits {
		s.unthrottle(b)
	}
	for op := r.ops; op != nil; {
		after := op.nextOp
		op.nextOp = nil
		if op.Err = r.err; r.err != nil {
			s.c.Stats.Errors.Add(1)
		}
		op.Done(op, b)
		op = after
	}
}

// flushSelf begins a flush that nobody waits for, if the session is over its budget or has writers
// waiting, and none is under way.
func (s *session) flushSelf(b *wire.Batch) bool {
	s.mu.Lock()
	due := s.overBudget() || s.changes.throttled.n > 0
	if !due || s.flushes.round != nil || len(s.flushes.dirty) == 0 || s.deadErr() != nil {
		s.mu.Unlock()
		return false
	}
	s.begin(new(round), b)
	return true
}
