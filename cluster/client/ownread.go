package client

import (
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// R26: where nobody else changes a VDI, the primaries' answers tell a session all that happens to
// it. The session keeps a mark of that for each group. A secondary that is nearer than the primary
// (place.go) answers reads if it has reached the mark.

// ownTry is how far a read has got with a secondary.
type ownTry uint8

const (
	ownUntried ownTry = iota
	ownProbed         // the primary has sent a mark without data
	ownAsked
	ownRefused
)

// keepsMarks says that the session may read from secondaries.
func (s *session) keepsMarks() bool {
	return (s.c.cfg.Local != nil || s.c.cfg.Place != nil) && (s.snap && !s.fills || s.writer && !s.shared)
}

// readOwn gives a read to a secondary that is nearer than the primary. If it returns false, the
// request is ready for the primary.
func (c *Client) readOwn(p *call, m *state.Map, g *state.Group, b *wire.Batch) bool {
	r := &p.req
	if r.Kind != wire.KindRead || !p.s.keepsMarks() {
		return false
	}
	node := c.nearest(m, g)
	own, inProcess := c.cfg.Local.(wire.OwnReader)
	inProcess = inProcess && node == c.cfg.LocalNode
	if node == state.NoNode {
		return false
	}
	r.Flags |= wire.FlagMark
	if p.ownTry == ownRefused {
		return false
	}
	p.s.mu.Lock()
	mark := p.s.groups.marks[g.ID]
	p.s.mu.Unlock()
	switch {
	case mark.Last == 0 || mark.Term != g.Term:
		if !inProcess {
			c.peer(node, p.lane()).connectOwn(m)
		}
		// A large read is worth a round trip that fetches only the mark.
		if p.ownTry == ownUntried && r.IO.Len >= wire.BulkBytes {
			r.Flags |= wire.FlagProbe
		}
		return false
	case inProcess:
		r.Mark, p.ownTry = mark, ownAsked
		own.ReadOwn(r, b)
		return true
	}
	return c.peer(node, p.lane()).sendOwn(p, mark, m, b)
}

// forgetOwn undoes what readOwn did for an earlier try. A secondary gets a read only once.
func (p *call) forgetOwn() {
	p.req.Flags &^= wire.FlagProbe
	if p.ownTry == ownAsked {
		p.ownTry = ownRefused
		p.s.c.Stats.OwnFallbacks.Add(1)
	}
}

// ownAnswered takes the secondary's answer.
func (p *call) ownAnswered(b *wire.Batch) {
	if p.req.Status != wire.StatusOK {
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
