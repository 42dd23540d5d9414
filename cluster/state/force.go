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

// Lack is a node's report of the copies that the map counts on, and that the node does not have:
// their drive has failed, is missing or was removed.
type Lack struct {
	Node    NodeID
	Groups  []GroupID `json:",omitempty"`
	NoDrive bool      `json:",omitempty"` // no drive of it works, so it cannot take a copy either
	// Doubts are those of Groups of which a damaged drive still has a part.
	Doubts []Doubt `json:",omitempty" level:"7"`
}

// Doubt is a copy that may lack flushed writes (R39), with the number of its last entry.
type Doubt struct {
	Group GroupID `json:"group"`
	Term  uint64  `json:"term"`
	LSN   uint64  `json:"lsn"`
}

// Fate says what force would make of a group now, and with which nodes the group would go on. If
// that is an older copy, left is when it left the set. leased is who has a lease.
func (m *Map) Fate(g *Group, leased []Member) (fate Fate, set []Member, left time.Time) {
	return m.Fates(leased, nil)(g)
}

// Fates returns Fate for a cluster whose nodes lack some of their copies.
func (m *Map) Fates(leased []Member, lacks []Lack) func(*Group) (fate Fate, set []Member, left time.Time) {
	lacking, usable := lackingCopies(lacks), slices.Clone(leased)
	for _, l := range lacks {
		usable = slices.DeleteFunc(usable, func(b Member) bool { return l.NoDrive && b.Node == l.Node })
	}
	doubts := m.furthestDoubts(usable, lacks)
	return func(g *Group) (Fate, []Member, time.Time) {
		has := func(b Member) bool { return !lacking[nodeGroup{b.Node, g.ID}] }
		if g.Narrowed() {
			if fate, set, left := m.fate(g, usable, has); fate == Fewer || fate == Unflushed {
				return fate, set, left
			}
		}
		fate, set, left := m.disputedFate(g, usable, has)
		if d, ok := doubts[g.ID]; ok && fate == Empty && slices.Contains(g.Disputed, d.on.Node) {
			set = []Member{d.on} // the disputing copy is in doubt itself
		}
		if len(set) > 0 {
			return fate, set, left
		}
		fate, set, left = m.fate(g, usable, has)
		// A copy in doubt continues alone: the empty copy of another node would win against it.
		if d, ok := doubts[g.ID]; ok && (fate == Empty || fate == Older && d.Term > g.oldOf(set[0].Node).Term) {
			return Empty, []Member{d.on}, time.Time{}
		}
		return fate, set, left
	}
}

type doubtOn struct {
	Doubt
	on Member
}

// furthestDoubts has for each group the copy in doubt with the longest log that is in service.
func (m *Map) furthestDoubts(leased []Member, lacks []Lack) map[GroupID]doubtOn {
	best := map[GroupID]doubtOn{}
	for _, b := range m.serving(leased, leased) {
		for _, l := range lacks {
			if l.Node != b.Node {
				continue
			}
			for _, d := range l.Doubts {
				if o := best[d.Group]; d.Term > o.Term || d.Term == o.Term && d.LSN > o.LSN {
					best[d.Group] = doubtOn{d, b}
				}
			}
		}
	}
	return best
}

type nodeGroup struct {
	node  NodeID
	group GroupID
}

func lackingCopies(lacks []Lack) map[nodeGroup]bool {
	set := map[nodeGroup]bool{}
	for _, l := range lacks {
		for _, id := range l.Groups {
			set[nodeGroup{l.Node, id}] = true
		}
	}
	return set
}

// fate is Fate where has says whether a node has the copy that the map names.
func (m *Map) fate(g *Group, leased []Member, has func(Member) bool) (fate Fate, set []Member, left time.Time) {
	if !g.Lost() {
		if set = m.serving(g.InSync, leased); slices.ContainsFunc(set, has) {
			return Fewer, set, left
		}
		if set = m.returned(g, leased); slices.ContainsFunc(set, has) {
			return Unflushed, set, left
		}
	}
	if set, left = m.newestOld(g, slices.DeleteFunc(slices.Clone(leased), func(b Member) bool { return !has(b) })); len(set) > 0 {
		return Older, set, left
	}
	if set = m.diverged(g, leased); len(set) > 0 {
		return Empty, set, left
	}
	// A diverged copy is reported as lacking, but it is better than none: see diverged.
	set, _ = m.newestOld(g, slices.DeleteFunc(slices.Clone(leased), func(b Member) bool { return !m.mayHaveDiverged(b.Node) }))
	if len(set) > 0 {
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
	done, fateOf, lacking := 0, e.m.Fates(c.Leased, c.Lacks), lackingCopies(c.Lacks)
	back := Setbacks{}
	for _, t := range c.Groups {
		i := e.m.groupAt(t.Group)
		if i < 0 || e.m.Groups[i].Term != t.Term || e.m.Groups[i] != e.old.Groups[i] {
			continue
		}
		g := e.m.Groups[i]
		fate, set, _ := fateOf(g)
		// A primary that may still serve has to end first.
		mayServe := !g.Lost() && e.m.Intact(g.Primary) && !lacking[nodeGroup{g.Primary.Node, g.ID}]
		if fate != Untouched && (!mayServe || slices.Contains(set, g.Primary)) {
			back.Add(g, fate, set)
			if e.forceGroup(i, fate, set); e.m.Groups[i].Narrowed() {
				e.decide(i, c.Leased)
			}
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
	if len(back) > 0 && e.m.AtLevel(6) {
		e.setBack(back)
	}
	if len(c.Shards) > 0 {
		e.retarget() // finds successors for the holders that were given up
	}
	return nil
}

func (e *edit) forceGroup(i int, fate Fate, set []Member) {
	g := e.m.Groups[i]
	if fate == Fewer {
		primary := g.Primary
		g = e.group(i)
		g.InSync, g.Back = set, nil
		if !slices.Contains(set, primary) {
			primary = e.choose(g, set)
		}
		e.setPrimary(g, primary)
		return
	}
	e.goOn(i, set, nil)
	if fate != Unflushed { // an older copy may name stripes whose shards were deleted since
		e.giveUpStripes(i)
	}
	if fate != Unflushed && e.m.AtLevel(7) {
		e.endDispute(i, fate, set)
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
}
