package state

import (
	"slices"
	"time"
)

// settle brings a group's set and primary up to date after members came or went. doc.go has the
// diagram. leased is who had a lease when the leader wrote the command (R6). A group that needs no
// change stays as it is.
func (e *edit) settle(i int, leased []Member) {
	g := e.m.Groups[i]
	serving := e.m.serving(g.InSync, leased)
	if len(serving) == 0 {
		e.settleAlone(i)
		return
	}
	if e.takeBack(i) {
		return
	}
	stay, gone := e.leavers(g)
	awaited := e.m.AtLevel(5) && e.m.seeksCopy(g)
	if !e.m.ShutDown && !awaited && len(stay)-len(gone) >= e.m.Pools[g.ID.Pool()].MinCopies {
		stay = minus(stay, gone)
	}
	primary := g.Primary
	if !e.m.Intact(primary) {
		primary = Member{Node: NoNode}
		if !e.m.ShutDown {
			primary = e.choose(g, serving)
		}
	}
	if primary == g.Primary && len(stay) == len(g.InSync) && g.Back == nil {
		return
	}
	g = e.group(i)
	g.InSync, g.Back = stay, nil
	e.setPrimary(g, primary)
}

// settleAlone is settle for a group with no member in service.
func (e *edit) settleAlone(i int) {
	g := e.m.Groups[i]
	var back []Member
	for _, b := range g.InSync {
		if n := e.m.Nodes[b.Node]; n.Inc != b.Inc && !n.Ended && !n.Removed {
			back = append(back, Member{b.Node, n.Inc})
		}
	}
	primary := g.Primary
	if !e.m.Intact(primary) {
		primary = Member{Node: NoNode}
	}
	if primary == g.Primary && slices.Equal(back, g.Back) {
		return
	}
	g = e.group(i)
	g.Back = back
	e.setPrimary(g, primary)
}

// seeksCopy reports that no member in service is known to have a copy: its primary has said so, or
// has not taken over since the set resumed. Nothing is written meanwhile, so a member that ends or
// returns may have the only copy (D4). A force has decided which copy counts.
func (m *Map) seeksCopy(g *Group) bool {
	return m.AtLevel(2) && g.Lost() || m.AtLevel(5) && g.RecoveredAt != g.Resumes && g.Forced != g.Granted
}

// MissedReturn reports that a set seeks a copy, and names an incarnation whose node has registered
// again. That happens if no other member had a lease at that moment, which includes a primary whose
// first lease was on its way (R6). From level 11 on, the set takes such a node back.
func (m *Map) MissedReturn(g *Group) bool {
	superseded := func(b Member) bool { return b != m.Current(b.Node) }
	return m.seeksCopy(g) && slices.ContainsFunc(g.InSync, superseded)
}

// takeBack is for a group that seeks a copy. Members that returned take the places of their former
// incarnations. They would leave the set otherwise (R6).
func (e *edit) takeBack(i int) bool {
	g := e.m.Groups[i]
	if !e.m.seeksCopy(g) {
		return false
	}
	var here, absent []Member
	for _, b := range g.InSync {
		if now := e.m.Current(b.Node); e.m.Intact(now) {
			here = append(here, now)
		} else if !e.m.Nodes[b.Node].Removed {
			absent = append(absent, now)
		}
	}
	isNew := func(b Member) bool { return !slices.Contains(g.InSync, b) }
	if !slices.ContainsFunc(here, isNew) && !(e.m.AtLevel(11) && e.m.MissedReturn(g)) {
		return false
	}
	was := *g
	e.goOn(i, here, absent)
	if g = e.group(i); !was.Lost() { // the last resume is not complete, and gets another member
		g.Resumes, g.ResumedAt = was.Resumes, was.ResumedAt
	}
	g.Granted = g.Term + 1 // a term of its own, also if the primary stays
	return true
}

// settleAll settles every group that names one of nodes, or that waits for a primary.
func (e *edit) settleAll(leased []Member, touched func(NodeID) bool) {
	for i, g := range e.m.Groups {
		if g.Primary.Node == NoNode || slices.ContainsFunc(g.InSync, func(b Member) bool { return touched(b.Node) }) {
			e.settle(i, leased)
		}
	}
}

// serving are the members of a set that are in service (R6): they had a lease when the leader wrote
// the command, and are intact when it is applied.
func (m *Map) serving(set, leased []Member) []Member {
	var list []Member
	for _, b := range set {
		if m.Intact(b) && slices.Contains(leased, b) {
			list = append(list, b)
		}
	}
	return list
}

// leavers divides a set that has members in service. Superseded members leave at once (R6): they
// are in neither list. Ended ones are in both, and leave if enough others stay (R10).
func (e *edit) leavers(g *Group) (stay, ended []Member) {
	for _, b := range g.InSync {
		n := e.m.Nodes[b.Node]
		if n.Inc != b.Inc || n.Removed {
			continue
		}
		stay = append(stay, b)
		if n.Ended {
			ended = append(ended, b)
		}
	}
	return stay, ended
}

// setPrimary changes a group's primary, and with it LostAt and the count of primaries. g is a copy
// of edit.group.
func (e *edit) setPrimary(g *Group, b Member) {
	if e.load != nil {
		if g.Primary.Node != NoNode {
			e.load[g.Primary.Node]--
		}
		if b.Node != NoNode {
			e.load[b.Node]++
		}
	}
	g.Primary = b
	switch {
	case b.Node != NoNode:
		g.LostAt = time.Time{}
	case g.LostAt.IsZero():
		g.LostAt = e.now
	}
}

// choose picks a primary among members in service: the preferred one if it is among them. Otherwise
// it is the one that leads the fewest groups for its weight, so that all survivors share a dead
// node's load. Nodes in maintenance come last.
func (e *edit) choose(g *Group, from []Member) Member {
	if e.load == nil {
		e.load = make([]int, len(e.m.Nodes))
		for _, g := range e.m.Groups {
			if g.Primary.Node != NoNode {
				e.load[g.Primary.Node]++
			}
		}
	}
	from = e.m.outsideMaintenance(from)
	best := -1
	for i, b := range from {
		if len(g.Target) > 0 && b.Node == g.Target[0] {
			return b
		}
		if best < 0 || e.lighter(b.Node, from[best].Node) {
			best = i
		}
	}
	return from[best]
}

func (e *edit) lighter(a, b NodeID) bool {
	wa, wb := max(1, e.m.Nodes[a].VNodes), max(1, e.m.Nodes[b].VNodes)
	return (e.load[a]+1)*wb < (e.load[b]+1)*wa
}

// minus returns a new slice: a without the members of b.
func minus(a, b []Member) []Member {
	list := make([]Member, 0, len(a))
	for _, x := range a {
		if !slices.Contains(b, x) {
			list = append(list, x)
		}
	}
	return list
}
