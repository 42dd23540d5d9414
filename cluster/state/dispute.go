package state

import (
	"slices"
	"time"
)

// A copy that has flushed writes which its group lacks refuses to be overwritten or deleted (R40).
// Its node then disputes the group. The primary stops serving and reports that it has no copy, and
// the group waits for Force. That continues with the disputing copies if one of their nodes is in
// service, and otherwise with the members.

// dispute takes a node's word. term is the one by which the node has judged, and flushed is that of
// its last flushed write.
func (e *edit) dispute(i int, by NodeID, term, flushed uint64) *Error {
	g := e.m.Groups[i]
	if term < g.SetBack || max(term, flushed) > g.Term || slices.Contains(g.Disputed, by) {
		return refuse(Stale, "the dispute of group %x is known, or has been decided", uint32(g.ID))
	}
	if len(g.Disputed) == 0 {
		e.regrant(i)
		e.group(i).DisputedTerm = 0
	}
	g = e.group(i)
	g.Disputed, g.DisputedTerm = append(slices.Clip(g.Disputed), by), max(g.DisputedTerm, flushed)
	return nil
}

// endDispute records that a person has given up what the group lacks now. If the person has chosen
// the disputing copies, they dispute again should the group continue without them after all.
func (e *edit) endDispute(i int, fate Fate, set []Member) {
	e.regrant(i)
	g := e.group(i)
	if fate != Older || !slices.Contains(g.Disputed, set[0].Node) {
		g.DisputedTerm = 0
	}
	g.Disputed, g.SetBack = nil, g.Granted
}

// regrant has the primary take the group over again, under a new term.
func (e *edit) regrant(i int) {
	g := e.group(i)
	g.Granted = g.Term + 1
	e.raised = append(e.raised, i)
}

// disputedFate is fate for a disputed group. For any other, set is empty.
func (m *Map) disputedFate(g *Group, leased []Member, has func(Member) bool) (fate Fate, set []Member, left time.Time) {
	for _, id := range g.Disputed {
		if b := m.Current(id); m.Intact(b) && slices.Contains(leased, b) && has(b) {
			if set = append(set, b); g.KeepsOld(id) && g.oldOf(id).Left.After(left) {
				left = g.oldOf(id).Left
			}
		}
	}
	if len(set) > 0 || len(g.Disputed) == 0 {
		return Older, set, left
	}
	return Empty, m.returned(g, leased), left
}
