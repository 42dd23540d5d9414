package replica

import (
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// A copy that was away when its group resumed has not checked the group's history yet, and may
// dispute it (R40). Only the ages of blocks then tell which ones guests have changed since
// (lostblocks.go). This file has what the primary does so that they can.

// mayBeDisputed reports whether such a copy may have blocks of a VDI that we lack. What reads as
// zeros here may then have data there, so trims and writes of zeros must be recorded. mu is held.
func (l *leading) mayBeDisputed(m *state.Map, d *state.VDI) bool {
	invariant.Held(&l.mu)
	sg := l.agree
	if d == nil || d.RootGen > sg.ResumedAt {
		return false
	}
	wasAway := func(node state.NodeID, left uint64) bool {
		return left <= sg.ResumedAt || namesNode(sg.Unasked, node) && !namesNode(l.rejoined, node)
	}
	older := func(c state.OldCopy) bool {
		return c.Term > 0 && !wasGivenUp(m, sg, c.Term) && !m.Node(c.Node).Removed && wasAway(c.Node, c.Index)
	}
	forgotten := func(n *state.Node) bool { return n.Unchecked != nil && wasAway(n.ID, n.Unchecked.Index) }
	return len(sg.Disputed) > 0 || slices.ContainsFunc(sg.Old, older) || slices.ContainsFunc(m.Nodes, forgotten)
}

// noteRejoined remembers which members of Unasked have been resynced since. The map lists them
// until the next resume, which may be months later. mu is held.
func (g *group) noteRejoined() {
	sg, known := g.agree, g.rejoined
	g.rejoined = nil
	for _, b := range sg.Unasked {
		if isMember(known, b) || namesNode(sg.InSync, b.Node) && !isMember(sg.InSync, b) {
			g.rejoined = append(g.rejoined, b)
		}
	}
}

// isShortOfRoom reports whether a member may refuse an entry that needs a new table. mu is held.
func (l *leading) isShortOfRoom() bool {
	full := func(m *member) bool { return m.inSync() && m.room != nil && state.Full(m.room.writable()) }
	return l.e.Room(l.local.store, l.local.store.Space()).Near || slices.ContainsFunc(l.members, full)
}

// paddingMax bounds the entries of endAgeUnit. It is enough for a log of 100 million entries.
const paddingMax = 2048

// endAgeUnit numbers empty entries after a resume without some copies, up to the end of the unit to
// which ages are rounded (store rule 34). Otherwise the first writes after the resume would have
// the same age as the last ones before it. mu is held.
func (l *leading) endAgeUnit(b *wire.Batch) {
	invariant.Held(&l.mu)
	if len(l.agree.Unasked)+len(l.agree.Old) == 0 {
		return
	}
	last := l.agree.Recovered
	unit := (&objstore.Ages{Merged: last + last/4}).Unit() // it grows with the log
	end := (last + unit - 1) / unit * unit
	for ok := true; ok && l.log.last < end && end-l.log.last <= paddingMax; {
		en := getEntry()
		en.Kind = objstore.KindNoop
		ok = l.number(en, nil, b)
	}
}
