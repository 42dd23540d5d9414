package client

import (
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// R26: where nobody else changes a VDI, the primaries' answers tell a session all that happens to
// it. The session keeps a mark of that for each group. A secondary on the client's own node answers
// reads if it has reached the mark.

// ownTry is how far a read has got with the client's own node.
type ownTry uint8

const (
	ownUntried ownTry = iota
	ownAsked
	ownRefused
)

// keepsMarks says that the session may read from secondaries.
func (s *session) keepsMarks() bool {
	return s.c.cfg.Local != nil && (s.snap || s.writer && !s.shared)
}

// readOwn gives a read to a secondary on the client's node; false: it has to go to the primary.
func (c *Client) readOwn(p *call, g *state.Group, b *wire.Batch) bool {
	r := &p.req
	if r.Kind != wire.KindRead || !p.s.keepsMarks() {
		return false
	}
	own, ok := c.cfg.Local.(wire.OwnReader)
	if !ok || !slices.ContainsFunc(g.InSync, func(m state.Member) bool { return m.Node == c.cfg.LocalNode }) {
		return false
	}
	r.Flags |= wire.FlagMark
	p.s.mu.Lock()
	mark := p.s.groups.marks[g.ID]
	p.s.mu.Unlock()
	if mark.Last == 0 || p.ownTry != ownUntried {
		return false
	}
	r.Mark, p.ownTry = mark, ownAsked
	own.ReadOwn(r, b)
	return true
}

// ownAnswered takes the secondary's answer.
func (p *call) ownAnswered(b *wire.Batch) {
	if p.req.Status != wire.StatusOK {
		p.ownTry = ownRefused
		p.s.c.dispatch(p, b)
		return
	}
	p.s.c.Stats.OwnReads.Add(1)
	p.job.acknowledged(b)
}

// raiseMark notes what a primary's good answer showed, before anybody else hears of that answer.
func (p *call) raiseMark() {
	s, seen := p.s, p.req.Mark
	if done := p.req.Done; p.changes() {
		seen = wire.Mark{Term: done.Term, Commit: done.LSN, Index: done.Index}
	}
	if seen.Term == 0 || !s.keepsMarks() {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.groups.marks == nil {
		s.groups.marks = map[state.GroupID]wire.Mark{}
	}
	mark := s.groups.marks[p.group()]
	mark.Raise(seen)
	s.groups.marks[p.group()] = mark
}
