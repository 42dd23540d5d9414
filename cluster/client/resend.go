package client

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// resending sends acknowledged changes again that a group lost with its nodes' power (R17), in the
// order of their numbers, before anything else of this session goes there. Changes of different
// blocks go together.
//
//	steady ──(map: Resumes rose)──▶ held ──(map: RecoveredAt caught up)──▶ resending ──▶ steady
//	  ▲                              │ nothing retained                        │ Resumes rose again
//	  └──────────────────────────────┘                                         └──▶ held
//
// A shared VDI's are not sent again: they count as lost.
type resending struct {
	target  uint64 // Group.Resumes that this answers
	items   []*retainedItem
	active  []*retainedItem
	aborted bool
}

// resendWindow bounds what is resent to one group at a time.
const resendWindow = 32

// hold keeps p back if its group resumed and is not made good yet; false: it may go.
func (s *session) hold(p *call, sg *sgroup, b *wire.Batch) bool {
	s.mu.Lock()
	g := s.c.cfg.Maps.Map().Group(sg.id)
	if g == nil || g.Resumes == sg.resumes.Load() && sg.resending == nil {
		s.mu.Unlock()
		return false
	}
	if s.deadErr() != nil { // nobody lets it go any more
		s.mu.Unlock()
		return false
	}
	sg.held.push(p)
	s.groups.holds++
	s.mu.Unlock()
	s.resume(sg, b)
	return true
}

// resume looks what a group that resumed needs, as far as the map says.
func (s *session) resume(sg *sgroup, b *wire.Batch) {
	s.mu.Lock()
	m := s.c.cfg.Maps.Map()
	if m.GroupRemoved(sg.id) && sg.resending == nil {
		s.resumeRemoved(sg, m, b)
		return
	}
	g := m.Group(sg.id)
	if g == nil || sg.resending != nil {
		s.mu.Unlock()
		return
	}
	had := sg.resumes.Load()
	if g.Resumes == had {
		s.releaseHeld(sg, b)
		return
	}
	if s.isOwed(s.c.cfg.Maps.Map()) {
		s.mu.Unlock()
		return
	}
	if g.Term > sg.resumedTerm {
		sg.resumedTerm = g.Term
	}
	if sg.keep.first == nil {
		s.resumed(sg, g.Resumes)
		s.releaseHeld(sg, b)
		return
	}
	if g.RecoveredAt != g.Resumes {
		s.mu.Unlock()
		return // the new primary does not know yet; its word comes with a newer map
	}
	from := g.Recovered
	if g.Resumes != had+1 { // what the resumes between recovered is not known: everything
		from = 0
	}
	// A force since then may have given these numbers to other changes: what survived of it does
	// not say that ours did.
	gone := func(it *retainedItem) bool { return it.lsn > from || it.under < g.Forced }
	s.account(-sg.keep.dropIf(func(it *retainedItem) bool {
		if !gone(it) {
			return false
		}
		why := s.mayNotResend(g, had, it)
		if why != nil {
			s.lose(it, why)
		}
		return why != nil
	}))
	items := sg.keep.ordered(gone)
	if len(items) == 0 {
		s.resumed(sg, g.Resumes)
		s.releaseHeld(sg, b)
		return
	}
	s.c.log.Warn("resending acknowledged writes", "vdi", s.name, "group", uint32(sg.id), "writes", len(items), "recovered", g.Recovered,
		"next", "keep this program running")
	sg.resending = &resending{target: g.Resumes, items: items}
	s.pump(sg, b)
}

// mayNotResend is why an item that a group lost counts as lost for good, nil if it is to be sent
// again. mu is held.
func (s *session) mayNotResend(g *state.Group, had uint64, it *retainedItem) error {
	switch {
	case s.shared:
		return errMayBeOverwritten
	// Of several resumes only the last one's index is known.
	case it.seq <= s.lapsed.frozenAcks && (g.ResumedAt < s.lapsed.frozenAt || g.Resumes != had+1):
		return errSnapshotLacksIt
	}
	return nil
}

// passed notes that a snapshot was taken while the session had lapsed: it waited for nobody's word
// (snapshot.go). What is being sent again would come into the disk behind it. mu is held.
func (s *session) passed(frozenAt uint64) {
	s.lapsed.frozenAt, s.lapsed.frozenAcks = frozenAt, s.changes.acks
	for _, sg := range s.groups.all {
		if sg.resending != nil {
			sg.resending.aborted = true
		}
	}
}

// A snapshot holds all that was answered before it, or that is lost.
var errSnapshotLacksIt = errors.New("a snapshot was taken while the session was expired")

// Whether another client of a shared VDI wrote there since is not known: sending again might take
// its later write back (invariant 7).
var errMayBeOverwritten = errors.New("the VDI is shared, and other clients may have written there since")

// resumed notes that all that was acknowledged here is there again, or known to be lost. If other
// clients may have lost what they had not flushed, the next flush fails: it would have to cover
// that, and only they know. mu is held.
func (s *session) resumed(sg *sgroup, count uint64) {
	sg.resumes.Store(count)
	m := s.c.Map()
	if v := m.VDI(s.ident.Load().vid); v != nil && awaitsResending(m, v) {
		s.c.refollow()
	}
	if !s.shared || s.losses.flush != nil {
		return
	}
	id := s.ident.Load()
	for _, other := range s.c.cfg.Maps.Map().SessionsOf(id.vid) {
		if other.ID != id.sess {
			s.losses.flush = fmt.Errorf("%s: the nodes of group %d lost power; unflushed writes of other clients may be lost: %w", s.name, uint32(sg.id), syscall.EIO)
			return
		}
	}
}

// unhold returns what a group held back. mu is held.
func (s *session) unhold(sg *sgroup) callList {
	s.groups.holds -= sg.held.n
	return sg.held.drain()
}

// releaseHeld lets go what was held. mu is held, and released.
func (s *session) releaseHeld(sg *sgroup, b *wire.Batch) {
	list := s.unhold(sg)
	s.mu.Unlock()
	for p := list.pop(); p != nil; p = list.pop() {
		s.c.dispatch(p, b)
	}
}

// pump sends as much as may go, and ends the resending when all is done. mu is held, and released.
func (s *session) pump(sg *sgroup, b *wire.Batch) {
	r := sg.resending
	var list callList
	for !r.aborted && len(r.items) > 0 && len(r.active) < resendWindow && !r.busy(r.items[0]) {
		it := r.items[0]
		r.items = r.items[1:]
		r.active = append(r.active, it)
		list.push(s.resend(sg, it))
	}
	if len(r.active) > 0 {
		s.mu.Unlock()
		for p := list.pop(); p != nil; p = list.pop() {
			s.c.Stats.Resent.Add(1)
			s.c.dispatch(p, b)
		}
		return
	}
	sg.resending = nil
	if r.aborted {
		s.mu.Unlock()
		s.resume(sg, b)
		return
	}
	s.resumed(sg, r.target)
	s.releaseHeld(sg, b)
}

// busy says whether an item touches one that is under way.
func (r *resending) busy(it *retainedItem) bool {
	for _, a := range r.active {
		if a.overlaps(it) {
			return true
		}
	}
	return false
}

// resend is an acknowledged change that is sent again.
type resend struct {
	call
	sg   *sgroup
	item *retainedItem
	part *resending // that it is part of
}

func (s *session) resend(sg *sgroup, it *retainedItem) *call {
	p := &resend{sg: sg, item: it, part: sg.resending}
	p.begin(s, p)
	r := &p.req
	r.Kind, r.Flags, r.Group = it.kind, wire.FlagAgain, uint32(sg.id)
	r.IO = wire.IO{Key: uint64(s.root)<<32 | uint64(it.index), Off: it.off, Len: it.len}
	if r.Data, r.Owner = it.data, it.owner; r.Owner != nil {
		// the item may be forgotten while a primary in this process has the request
		r.Owner.Retain()
		p.owned = true
	}
	if r.Kind == wire.KindWrite {
		p.sum()
	}
	return &p.call
}

func (p *resend) waitedBy(*atomic.Bool) bool { return false }

// heldBy: it is what the others are held back for.
func (p *resend) heldBy(*state.Group) *sgroup { return nil }

// ready: or the map asks for another resending than the one it is part of.
func (p *resend) ready(g *state.Group, b *wire.Batch) bool {
	if g.ID != p.sg.id {
		p.settled(errSwitched, b)
		return false
	}
	p.s.mu.Lock()
	if !p.part.aborted && g.Resumes == p.part.target {
		p.s.mu.Unlock()
		return true
	}
	p.part.aborted = true
	p.done(b)
	return false
}

func (p *resend) acknowledged(b *wire.Batch) {
	p.s.mu.Lock()
	p.item.lsn, p.item.under = p.req.Done.LSN, p.req.Done.Term
	p.done(b)
}

func (p *resend) settled(err error, b *wire.Batch) {
	s, sg, it := p.s, p.sg, p.item
	s.mu.Lock()
	if sg.resending == p.part { // else the session died meanwhile
		sg.keep.remove(it)
		s.account(-it.cost())
		s.lose(it, err)
		it.free()
	}
	p.done(b)
}

// done has the resending go on. The session's mu is held, and released.
func (p *resend) done(b *wire.Batch) {
	s, r := p.s, p.part
	p.disown()
	if p.sg.resending != r { // the session died meanwhile
		s.mu.Unlock()
		return
	}
	r.active = slices.DeleteFunc(r.active, func(it *retainedItem) bool { return it == p.item })
	s.pump(p.sg, b)
}
