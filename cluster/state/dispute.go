package state

import (
	"slices"
	"time"
)

// A copy that has flushed writes which its group lacks refuses to be overwritten or deleted (R40).
// Its node then disputes the group. The primary stops serving and reports that it has no copy, and
// the group waits for Force. That continues with the disputing copies if one of their nodes is in
// service, and otherwise with the members. From level 8 on, that is left only for a group whose
// copies cannot be compared (differences.go).

// dispute takes a node's word. term is the one by which the node has judged, and flushed is that of
// its last flushed write.
func (e *edit) dispute(i int, by NodeID, term, flushed uint64) *Error {
	g := e.m.Groups[i]
	if term < g.SetBack || g.Settled != nil && term <= g.Settled.By.Term || max(term, flushed) > g.Term || slices.Contains(g.Disputed, by) {
		return refuse(Stale, "the dispute of group %x is known, or has been decided", uint32(g.ID))
	}
	if len(g.Disputed) == 0 || g.Narrowed() {
		e.regrant(i)
	}
	if len(g.Disputed) == 0 {
		e.group(i).DisputedTerm = 0
	}
	g = e.group(i)
	g.Disputed, g.DisputedTerm = append(slices.Clip(g.Disputed), by), max(g.DisputedTerm, flushed)
	if u := e.m.Nodes[by].Unchecked; u != nil && !g.KeepsOld(by) {
		g.Old = append(slices.Clip(g.Old), OldCopy{Node: by, Term: flushed, Left: u.Left, Index: u.Index, Reach: u.Reach})
	}
	return nil
}

// UncheckedCopies sums up a node's entries that have left Group.Old. The node checks each copy only
// now, before it deletes it. If one disputes, a force needs its age and its merged layers (H7).
type UncheckedCopies struct {
	Left  time.Time `json:"left"`  // the earliest
	Index uint64    `json:"index"` // the lowest
	Reach uint64    `json:"reach"` // the highest
	Since time.Time `json:"since"` // when the last one was added
}

// checkTime is how long a node in service has for these checks, which take seconds.
const checkTime = time.Hour

// noteUnchecked is called when a group forgets an older copy.
func (e *edit) noteUnchecked(c OldCopy) {
	if !e.m.AtLevel(7) || c.Term == 0 || c.Index == e.index { // it was in sync until now
		return
	}
	n, u := e.node(c.Node), UncheckedCopies{Left: c.Left, Index: c.Index, Reach: max(c.Index, c.Reach), Since: e.now}
	if was := n.Unchecked; was != nil {
		if u.Reach = max(u.Reach, was.Reach); was.Index < u.Index {
			u.Left, u.Index = was.Left, was.Index
		}
	}
	n.Unchecked = &u
}

// forgetChecked ends Node.Unchecked of the nodes that have had their time.
func (e *edit) forgetChecked() {
	for _, n := range e.m.Nodes {
		if u := n.Unchecked; u != nil && (n.Removed || n.Up && min(e.now.Sub(u.Since), e.now.Sub(n.Since)) > checkTime) {
			e.node(n.ID).Unchecked = nil
		}
	}
}

// endDispute records that a person has given up what the group lacks now. If the person has chosen
// the disputing copies, they dispute again should the group continue without them after all.
func (e *edit) endDispute(i int, fate Fate, set []Member) {
	e.regrant(i)
	g := e.group(i)
	if fate != Older || !slices.Contains(g.Disputed, set[0].Node) {
		g.DisputedTerm = 0
	}
	g.Disputed, g.Differences, g.SetBack = nil, nil, g.Granted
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
