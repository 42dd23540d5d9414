package state

import (
	"slices"
	"time"
)

// A node that leaves a group's set has a copy that grows old. The node keeps it until the group has
// all its copies again, since it may become the newest that is left. Group.Old names such nodes,
// also those that are down. A node deletes its copy if Group.Old does not name it, it is not in
// sync, and it is no target of the group.
//
// An older copy is served only if an administrator forces it. But it helps a node that is brought
// up to date: only what has changed since is copied.
//
// All this is level 2. At level 1 a node deletes its copy as soon as others shall hold the group.

// OldCopy is a copy that is not up to date.
type OldCopy struct {
	Node NodeID `json:"node"`
	// Term is the last term under which the node was in sync. The copy with the highest one has the
	// most. 0: the node was never in sync, and may have a part.
	Term uint64    `json:"term,omitempty"`
	Left time.Time `json:"left"` // when it left the set
	// Index is the map index at which it left; 0: that was below level 6. Reach is the index at
	// which its node last went out of service since then (merged.go).
	Index uint64 `json:"index,omitempty" level:"6"`
	Reach uint64 `json:"reach,omitempty" level:"6"`
}

// keepOld notes which nodes leave a group that is being changed. It forgets all older copies when
// the group has all its copies.
func (e *edit) keepOld(was, g *Group) {
	var list []OldCopy
	keep := func(c OldCopy) {
		held := slices.ContainsFunc(g.InSync, func(b Member) bool { return b.Node == c.Node })
		known := slices.ContainsFunc(list, func(o OldCopy) bool { return o.Node == c.Node })
		if !held && !known && !e.m.Nodes[c.Node].Removed {
			list = append(list, c)
		}
	}
	leaves := func(id NodeID, term uint64) OldCopy {
		return OldCopy{Node: id, Term: term, Left: e.now, Index: e.stamp()}
	}
	for _, b := range was.InSync {
		term := was.Term
		// A primary that reported no copy is not the newest one. Otherwise repeated forced
		// recoveries would alternate between two such nodes, and never end.
		if e.m.AtLevel(3) && was.Lost() && b == was.Primary {
			term = 0
		}
		keep(leaves(b.Node, term))
	}
	for _, c := range g.Old {
		keep(c)
	}
	if !e.m.hasPrimary(g) {
		for _, id := range was.Target { // it may have got a part of a copy
			if !slices.Contains(g.Target, id) {
				keep(leaves(id, 0))
			}
		}
	}
	if e.m.hasAllCopies(g) {
		// Nodes that are down have copies still, and delete them when they return.
		list = slices.DeleteFunc(list, func(c OldCopy) bool {
			goes := e.m.Intact(e.m.Current(c.Node)) && !slices.Contains(g.Disputed, c.Node)
			if goes {
				e.noteUnchecked(c)
			}
			return goes
		})
	}
	if len(list) == 0 {
		list = nil
	}
	g.Old = list
}

// hasAllCopies says whether all targets of a group are in sync, and are as many as the group needs.
func (m *Map) hasAllCopies(g *Group) bool {
	if !m.hasPrimary(g) {
		return false
	}
	for _, id := range g.Target {
		if b := m.Current(id); !m.Intact(b) || !slices.Contains(g.InSync, b) {
			return false
		}
	}
	return m.intactIn(g) >= m.Pools[g.ID.Pool()].Copies
}

// intactIn counts the members of a set that have lost nothing.
func (m *Map) intactIn(g *Group) int {
	n := 0
	for _, b := range g.InSync {
		if m.Intact(b) {
			n++
		}
	}
	return n
}

// oldReturned forgets the older copies of a node that has returned, in groups that have all copies.
func (e *edit) oldReturned(id NodeID) {
	for i, g := range e.m.Groups {
		if len(g.Old) > 0 && g.oldOf(id) != nil && e.m.hasAllCopies(g) {
			e.group(i)
		}
	}
}

// oldOf is the older copy that a node has; nil: none.
func (g *Group) oldOf(id NodeID) *OldCopy {
	for i := range g.Old {
		if g.Old[i].Node == id {
			return &g.Old[i]
		}
	}
	return nil
}

// KeepsOld says that a node keeps an older copy of the group.
func (g *Group) KeepsOld(id NodeID) bool { return g.oldOf(id) != nil }

// newestOld are the nodes with the newest of those older copies whose nodes have a lease. left is
// when they left the set.
func (m *Map) newestOld(g *Group, leased []Member) (list []Member, left time.Time) {
	term := uint64(1)
	for _, c := range g.Old {
		b := m.Current(c.Node)
		if c.Term < term || !m.Intact(b) || !slices.Contains(leased, b) {
			continue
		}
		if c.Term > term {
			list, term = nil, c.Term
		}
		list, left = append(list, b), c.Left
	}
	return list, left
}

// Spares says whether a group has enough copies to do without older ones.
func (m *Map) Spares(g *Group) bool {
	return m.hasPrimary(g) && len(g.Differences) == 0 && m.intactIn(g) >= m.Pools[g.ID.Pool()].MinCopies
}

// giveUpOld notes that a node deletes an older copy, because its disk is nearly full.
func (e *edit) giveUpOld(i int, by Member) *Error {
	g := e.m.Groups[i]
	switch {
	case g.oldOf(by.Node) == nil:
		return refuse(Stale, "group %x does not count on an older copy of node %d", uint32(g.ID), by.Node)
	case !e.m.Spares(g):
		return refuse(TooFew, "group %x may need the older copy of node %d", uint32(g.ID), by.Node)
	}
	g = e.group(i)
	g.Old = slices.DeleteFunc(slices.Clone(g.Old), func(c OldCopy) bool { return c.Node == by.Node })
	return nil
}
