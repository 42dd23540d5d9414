package health

import (
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// settle does what the cluster does by itself: it resumes groups, copies them to their targets,
// rebuilds shards, and assigns votes. It gives up no node, moves no group whose job has stalled,
// and makes no copy for which there is no room.
func (t *trial) settle() {
	stalled := map[state.GroupID]bool{}
	for _, r := range t.Reports {
		for _, s := range r.Stalls {
			stalled[s.Group] = true
		}
	}
	groups, m := t.count(), t.editMap()
	room := t.openLedger()
	refilled, rebuilt := map[state.GroupID]bool{}, map[state.GroupID]bool{}
	for i := range groups {
		g := &groups[i]
		if g.standing() == full && g.led.Missing == 0 && !g.unlisted && !m.Node(g.Primary.Node).Draining || stalled[g.ID] {
			continue
		}
		sources := t.sources(g)
		if len(sources) == 0 {
			continue
		}
		next := new(*g.Group)
		m.Groups[i], refilled[g.ID] = next, t.copyToTargets(g, sources, next, room)
		if len(g.holders) >= g.needed && g.led.Unreadable+g.led.Unmovable == 0 && g.led.Problem == "" {
			t.replaceHolders(g.pool, next, room)
			rebuilt[g.ID] = !slices.ContainsFunc(g.led.Lacking, func(id state.NodeID) bool { return next.HoldsShards(id) && !t.stores(id) })
		}
	}
	t.closeLedger(room)
	t.foreseen = room.short
	for id, r := range t.Reports {
		if len(r.Incomplete) > 0 { // the objects are fetched, or else written off
			t.editReport(id).Incomplete = nil
		}
		if len(r.Lacks) > 0 {
			t.editReport(id).Lacks = slices.DeleteFunc(slices.Clone(r.Lacks), func(g state.GroupID) bool { return refilled[g] })
		}
	}
	t.editLed(func(l *Led) {
		if rebuilt[l.Group] {
			*l = Led{Group: l.Group, Lost: l.Lost}
		}
	})
	t.assignVotes()
}

// sources are the nodes from which a group can continue without force.
func (t *trial) sources(g *group) []state.NodeID {
	if len(g.copies) > 0 || g.standing() == lost {
		return g.copies
	}
	var returned []state.NodeID
	for _, b := range g.InSync {
		if t.Map.Node(b.Node).Up {
			returned = append(returned, b.Node)
		}
	}
	return returned
}

// copyToTargets sets next's in-sync set and primary. It reports whether the members that lack their
// copy could leave the set, which they must before they get a new one (R10).
func (t *trial) copyToTargets(g *group, sources []state.NodeID, next *state.Group, room *ledger) (refilled bool) {
	var set []state.NodeID
	take := func(id state.NodeID) {
		if !slices.Contains(set, id) {
			set = append(set, id)
		}
	}
	next.Target = slices.Clone(g.Target)
	copyTo := func(at int) {
		id := next.Target[at]
		if !g.KeepsOld(id) || slices.Contains(g.lacking, id) || !room.accepts(id, g.pool.Class) { // or it only catches up
			id = room.place(g.pool, next.Target, id, room.groupBytes(g.pool), max(len(set), len(sources)) < g.pool.MinCopies)
		}
		if id != state.NoNode {
			next.Target[at] = id
			take(id)
		}
	}
	for at, id := range g.Target {
		if slices.Contains(sources, id) {
			take(id)
		} else if t.stores(id) && !slices.Contains(g.lacking, id) {
			copyTo(at)
		}
	}
	if refilled = len(set) >= g.pool.MinCopies || len(sources) >= g.pool.MinCopies; refilled {
		for _, id := range g.lacking {
			if at := slices.Index(next.Target, id); at >= 0 && t.stores(id) && !slices.Contains(set, id) {
				copyTo(at)
			}
		}
	}
	if len(set) < len(g.Target) { // old copies stay until all targets have theirs
		for _, id := range sources {
			take(id)
		}
	}
	for _, id := range sources {
		if !slices.Contains(set, id) {
			room.drop(g.pool, id, room.groupBytes(g.pool))
		}
	}
	next.InSync, next.Back = nil, nil
	for _, id := range set {
		next.InSync = append(next.InSync, t.Map.Current(id))
	}
	next.Primary = next.InSync[0]
	for _, b := range g.InSync {
		if !refilled && !slices.Contains(set, b.Node) {
			next.InSync = append(next.InSync, b)
		}
	}
	return refilled
}

func (t *trial) replaceHolders(p *state.Pool, g *state.Group, room *ledger) {
	if g.NextHolders == nil {
		return
	}
	holders, planned := slices.Clone(g.Holders), slices.Clone(g.NextHolders)
	for at, old := range holders {
		id := g.Successor(at)
		if id == state.NoNode || !t.stores(id) {
			continue
		}
		if id = room.place(p, planned, id, room.shardBytes(p), false); id != state.NoNode {
			room.drop(p, old, room.shardBytes(p))
			holders[at], planned[at] = id, id
		}
	}
	if g.Holders, g.NextHolders = holders, planned; slices.Equal(holders, planned) {
		g.NextHolders = nil
	}
}

// stores reports whether a node can take data.
func (t *trial) stores(id state.NodeID) bool {
	r := t.Reports[id]
	return t.Map.Node(id).Up && (r == nil || len(r.Drives) == 0 || slices.ContainsFunc(r.Drives, func(d Drive) bool { return !d.Absent() }))
}

// assignVotes spreads the votes over the zones as the leader does. It prefers nodes in service, and
// then those that vote already.
func (t *trial) assignVotes() {
	var nodes, voting, others []*state.Node
	for _, n := range t.Map.Nodes {
		if slices.Contains(t.Voters, n.ID) {
			voting = append(voting, n)
		} else {
			others = append(others, n)
		}
	}
	rank, inZone := map[state.NodeID]int{}, map[string]int{}
	for _, n := range append(voting, others...) {
		switch {
		case n.Removed:
			continue
		case !n.Up:
			rank[n.ID] = len(t.Map.Nodes)
		case n.Zone != "":
			rank[n.ID] = inZone[n.Zone]
			inZone[n.Zone]++
		}
		nodes = append(nodes, n)
	}
	slices.SortStableFunc(nodes, func(a, b *state.Node) int { return rank[a.ID] - rank[b.ID] })
	t.Voters = nil
	for _, n := range nodes[:VotersAmong(len(nodes))] {
		t.Voters = append(t.Voters, n.ID)
	}
}

// VotersAmong is how many of so many nodes vote.
func VotersAmong(nodes int) int {
	if nodes == 4 {
		return 3
	}
	return min(nodes, 5)
}
