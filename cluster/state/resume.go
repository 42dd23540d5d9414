package state

import "slices"

// A set is lost when all its members have ended. It resumes with those that returned. One is
// enough.
//
// Every member has every write that was flushed:
//
//   - A flush is answered when its writes are durable on every member that the set names.
//   - While the set names a member that has ended, no flush is answered (group.low in package
//     replica).
//   - A member that joins has made everything durable before.
//
// Durable data is lost only with its disk. Then the primary finds that it has nothing, says so
// (NoCopy), and takes back the members that return (takeBack).
//
// A member also has every write that was acknowledged (HasAll) if
//
//   - it has lost nothing since: its processes ended in order, or its machine went on (Node.Kept).
//     Every member has handed a write to its operating system before the write is acknowledged;
//   - the set has not resumed without it, perhaps with fewer writes (Group.Unasked), and has said
//     what survived on all its members since it resumed last (RecoveredAt).
//
// With such a member a set need not wait for others, since they have nothing that it lacks.
// Otherwise it waits for all members, at most for Settings.ResumeWait. If it goes on without some,
// acknowledged writes that were not flushed may be lost. Clients send those again (R17).
//
// While fewer than min-copies are back, the set goes on naming the absent members, and takes no
// writes (R10). If those that are back fail, the absent ones are the copies to go on from.
//
// A former primary may also have writes that reached no other member and were never answered. They
// take effect, as if their answer had been late.
//
// All this is level 2. At level 1 min-copies of the members have to be back.

// returned are the current incarnations of a lost set's members, if they have a lease: the set
// would go on with them.
func (m *Map) returned(g *Group, leased []Member) []Member {
	var list []Member
	for _, b := range g.InSync {
		if now := m.Current(b.Node); m.Intact(now) && slices.Contains(leased, now) {
			list = append(list, now)
		}
	}
	return list
}

// enough is how many members of a lost set have to be back before it may resume (R6, R10).
func (m *Map) enough(g *Group) int {
	if m.AtLevel(2) {
		return 1
	}
	may := 0
	for _, b := range g.InSync {
		if !m.Nodes[b.Node].Removed {
			may++
		}
	}
	return max(1, min(may, m.Pools[g.ID.Pool()].MinCopies))
}

// HasAll says whether a member of a lost set is back that surely has every acknowledged write.
// leased is who has a lease.
func (m *Map) HasAll(g *Group, leased []Member) bool {
	if g.RecoveredAt != g.Resumes {
		return false
	}
	back := m.returned(g, leased)
	return slices.ContainsFunc(g.InSync, func(b Member) bool {
		return slices.Contains(back, m.Current(b.Node)) && slices.Contains(m.Nodes[b.Node].Kept, b.Inc) && !slices.Contains(g.Unasked, b)
	})
}

// ResumeDue says which groups a leader should put into a Resume. These have a member in service and
// have missed the return of another. Or they have no primary, and
//
//   - a member is in service after all, or
//   - all members have returned that may return, or
//   - enough members have returned, and the wait for the others is over.
//
// leased is who has a lease. waited says whether a group has waited long enough since the caller
// saw that it was lost and a member was back: for Settings.ResumeWait, or a moment if HasAll.
func (m *Map) ResumeDue(leased []Member, waited func(*Group) bool) []GroupTerm {
	if m.ShutDown {
		return nil
	}
	var list []GroupTerm
	for _, g := range m.Groups {
		if m.mayResume(g, leased) && m.resumeDue(g, leased, waited) {
			list = append(list, GroupTerm{g.ID, g.Term})
		}
	}
	return list
}

// mayResume reports whether a Resume concerns a group.
func (m *Map) mayResume(g *Group, leased []Member) bool {
	if g.Primary.Node == NoNode {
		return true
	}
	return m.AtLevel(11) && m.MissedReturn(g) && len(m.serving(g.InSync, leased)) > 0
}

func (m *Map) resumeDue(g *Group, leased []Member, waited func(*Group) bool) bool {
	absent := 0
	for _, b := range g.InSync {
		if m.Intact(b) && slices.Contains(leased, b) {
			return true
		}
		if now := m.Current(b.Node); !m.Nodes[b.Node].Removed && !(m.Intact(now) && slices.Contains(leased, now)) {
			absent++
		}
	}
	back := m.returned(g, leased)
	return len(back) >= m.enough(g) && (absent == 0 || waited(g))
}

// resume lets lost sets go on (R6, R7).
func (e *edit) resume(c *Resume) *Error {
	done := 0
	why := refuse(Stale, "every group has moved on")
	for _, t := range c.Groups {
		i := e.m.groupAt(t.Group)
		if i < 0 || e.m.Groups[i].Term != t.Term || !e.m.mayResume(e.m.Groups[i], c.Leased) {
			continue
		}
		g := e.m.Groups[i]
		if len(e.m.serving(g.InSync, c.Leased)) > 0 {
			e.settle(i, c.Leased)
			done++
			continue
		}
		back := e.m.returned(g, c.Leased)
		if few := e.m.enough(g); len(back) < few {
			why = refuse(TooFew, "group %x: %d of its replicas are back, it takes %d", uint32(g.ID), len(back), few)
			continue
		}
		e.goOn(i, back, e.absent(g, back))
		done++
	}
	if done == 0 {
		return why
	}
	return nil
}

// absent are the members that a set goes on naming when it resumes. They are named by their nodes'
// last incarnations, so that they can join again. A primary that has a copy removes them (D4).
// Below level 5 they stay only if too few are back (R10). A diverged node does not count, since its
// copy is of no use.
func (e *edit) absent(g *Group, back []Member) (list []Member) {
	current := slices.DeleteFunc(slices.Clone(back), func(b Member) bool { return e.m.Nodes[b.Node].Diverged })
	if !e.m.AtLevel(2) || !e.m.AtLevel(5) && len(current) >= e.m.Pools[g.ID.Pool()].MinCopies {
		return nil
	}
	for _, b := range g.InSync {
		if now := e.m.Current(b.Node); !e.m.Nodes[b.Node].Removed && !slices.Contains(back, now) {
			list = append(list, now)
		}
	}
	return list
}

// goOn resumes a lost group with the members in set. The group also names the absent ones.
func (e *edit) goOn(i int, set, absent []Member) {
	g := e.group(i)
	g.InSync, g.Back, g.Unasked = append(slices.Clip(set), absent...), nil, absent
	g.Resumes++
	g.ResumedAt = e.index
	e.setPrimary(g, e.choose(g, set))
}

// recovered notes how many writes survived, as a set's new primary has found (R17). The first word
// after a resume counts: what a later primary finds includes newer writes.
func (e *edit) recovered(c *Recovered) *Error {
	done := 0
	for _, r := range c.Groups {
		i := e.m.groupAt(r.Group)
		if i < 0 || e.m.Groups[i].Term != r.Term || e.m.Groups[i].Primary != c.By || e.m.Groups[i].RecoveredAt == e.m.Groups[i].Resumes {
			continue
		}
		g := e.group(i)
		g.Recovered, g.RecoveredAt = r.LSN, g.Resumes
		done++
	}
	if done == 0 {
		return refuse(Stale, "every group has moved on")
	}
	return nil
}
