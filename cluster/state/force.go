package state

import (
	"slices"
	"time"
)

// Fate is what force makes of a group (`cluster recover force`).
type Fate uint8

const (
	Untouched Fate = iota // no node that may have a copy is in service
	Fewer                 // it goes on without members that are away, and loses nothing
	Unflushed             // with members that restarted: writes that were not flushed may be lost
	Older                 // with the newest older copy that a node in service has
	Empty                 // with what its targets have, which may be nothing
)

// Fate says what force would make of a group now, and with which nodes the group would go on. If
// that is an older copy, left is when it left the set. leased is who has a lease.
func (m *Map) Fate(g *Group, leased []Member) (fate Fate, set []Member, left time.Time) {
	if !g.Lost() {
		if set = m.serving(g.InSync, leased); len(set) > 0 {
			return Fewer, set, left
		}
		if set = m.returned(g, leased); len(set) > 0 {
			return Unflushed, set, left
		}
	}
	if set, left = m.newestOld(g, leased); len(set) > 0 {
		return Older, set, left
	}
	if set = m.diverged(g, leased); len(set) > 0 {
		return Empty, set, left
	}
	for _, id := range g.Target {
		set = append(set, m.Current(id))
	}
	for _, c := range g.Old { // it may have a part
		if b := m.Current(c.Node); !slices.Contains(set, b) {
			set = append(set, b)
		}
	}
	if set = m.serving(set, leased); len(set) > 0 {
		return Empty, set, left
	}
	return Untouched, nil, left
}

// force has groups go on with whoever is in service.
func (e *edit) force(c *Force) *Error {
	done := 0
	for _, t := range c.Groups {
		i := e.m.groupAt(t.Group)
		if i < 0 || e.m.Groups[i].Term != t.Term || e.m.Groups[i] != e.old.Groups[i] {
			continue
		}
		if e.forceGroup(i, c.Leased) {
			done++
		}
	}
	for _, t := range c.Shards {
		if e.forceShards(t, c.Leased) {
			done++
		}
	}
	if done == 0 {
		return refuse(Stale, "every group has moved on, or nobody who might hold it is in service")
	}
	if len(c.Shards) > 0 {
		e.retarget() // finds successors for the holders that were given up
	}
	return nil
}

func (e *edit) forceGroup(i int, leased []Member) bool {
	g := e.m.Groups[i]
	fate, set, _ := e.m.Fate(g, leased)
	if fate == Untouched || !g.Lost() && e.m.Intact(g.Primary) && !slices.Contains(set, g.Primary) {
		return false // the primary may still serve: it has to end first
	}
	if fate == Fewer {
		primary := g.Primary
		g = e.group(i)
		g.InSync, g.Back = set, nil
		if !slices.Contains(set, primary) {
			primary = e.choose(g, set)
		}
		e.setPrimary(g, primary)
		return true
	}
	e.goOn(i, set, nil)
	if fate != Unflushed { // an older copy may name stripes whose shards were deleted since
		e.giveUpStripes(i)
	}
	if fate == Older {
		// Its last numbers may have gone to other writes since, so they say nothing of what
		// survived. Clients send again all that they have not flushed (R17).
		g = e.group(i)
		g.Recovered, g.RecoveredAt = 0, g.Resumes
	}
	if fate == Empty { // the primary serves what it has, even nothing
		g = e.group(i)
		g.Forced, g.Granted = g.Term+1, g.Term+1 // a new term, also if nothing else changes
		e.raised = append(e.raised, i)
	}
	return true
}
