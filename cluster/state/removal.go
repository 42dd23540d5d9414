package state

import (
	"cmp"
	"slices"
)

// Removal says what depends on a node, and what it costs to remove the node. It counts groups.
type Removal struct {
	// InSync are the groups of which the node has a copy that is up to date.
	InSync int `json:"inSync"`
	// Busy are those that the node still leads, or whose copy another node is about to get. They
	// need nothing but time while the node is being drained.
	Busy int `json:"busy"`
	// Down are the nodes out of service that these wait for.
	Down []NodeID `json:"down,omitempty"`
	// Only are those of which no other node has a copy in sync.
	Only int `json:"only,omitempty"`
	// Waiting are those that no node serves, and of which the node has a current copy. The other
	// nodes with such a copy are out of service too, and may never return.
	Waiting int `json:"waiting,omitempty"`
	// Old are those that are lost, and of which the node has the newest older copy.
	Old int `json:"old,omitempty"`
	// Stalled are those whose writes would wait: no other node can take the copy, and fewer than
	// min-copies would be left.
	Stalled int `json:"stalled,omitempty"`
	// Fewer are the others whose copy no other node can take. They would have fewer copies than
	// asked for. The fewest copies come first.
	Fewer []Left `json:"fewer,omitempty"`

	// Shards are the groups of which the node holds shards.
	Shards int `json:"shards,omitempty"`
	// Undecodable are those of them that have fewer than K other holders in service.
	Undecodable int `json:"undecodable,omitempty"`
	// Unprotected are those whose shards no other node can take, and that would be left without
	// parity. FewerShards are the others whose shards no other node can take.
	Unprotected int `json:"unprotected,omitempty"`
	FewerShards int `json:"fewerShards,omitempty"`
}

// Left counts groups by the copies that would be left.
type Left struct {
	Groups int `json:"groups"`
	Copies int `json:"copies"`
}

// Removal counts what depends on a node.
func (m *Map) Removal(id NodeID) Removal {
	var r Removal
	drained := m.Nodes[id].Draining
	for _, g := range m.Groups {
		moving := r.countShards(m, g, id)
		if !slices.ContainsFunc(g.InSync, func(b Member) bool { return b.Node == id }) {
			if c := g.oldOf(id); c != nil && c.Term > 0 && !m.hasPrimary(g) && m.newestOf(g) == c.Term || slices.Contains(g.Disputed, id) {
				r.Old++
			}
			if moving {
				r.Busy++
			}
			continue
		}
		r.InSync++
		if len(g.InSync) == 1 {
			r.Only++
		}
		if !m.hasPrimary(g) {
			r.Waiting++
		}
		if moving || g.Primary.Node == id || m.awaits(g, id) {
			r.Busy++
			r.waits(m, g)
		}
		if !drained || !slices.Contains(g.Target, id) {
			continue
		}
		switch left, p := len(g.Target)-1, m.Pools[g.ID.Pool()]; {
		case left < p.MinCopies:
			r.Stalled++
		case left < p.Copies:
			r.fewer(left)
		}
	}
	slices.SortFunc(r.Fewer, func(a, b Left) int { return cmp.Compare(a.Copies, b.Copies) })
	return r
}

// countShards counts a group if the node holds shards of it. It reports whether they are on their
// way to a successor.
func (r *Removal) countShards(m *Map, g *Group, id NodeID) (moving bool) {
	at := slices.Index(g.Holders, id)
	if at < 0 {
		return false
	}
	r.Shards++
	code, left := m.CodeOf(g.ID), m.holdersWithout(g, []NodeID{id})
	if left < m.ShardsNeeded(g) {
		r.Undecodable++
	}
	switch {
	case g.Successor(at) != NoNode:
		r.waits(m, g)
		return true
	case !m.Nodes[id].Draining || code.Data == 1: // compressed copies count as the copies do
	case left <= m.ShardsNeeded(g):
		r.Unprotected++
	default:
		r.FewerShards++
	}
	return false
}

// waits notes the targets and the planned holders of a group that are down.
func (r *Removal) waits(m *Map, g *Group) {
	for _, id := range slices.Concat(g.Target, g.NextHolders) {
		if id != NoNode && !m.Nodes[id].Up && !slices.Contains(r.Down, id) {
			r.Down = append(r.Down, id)
		}
	}
}

func (r *Removal) fewer(copies int) {
	i := slices.IndexFunc(r.Fewer, func(l Left) bool { return l.Copies == copies })
	if i < 0 {
		i = len(r.Fewer)
		r.Fewer = append(r.Fewer, Left{Copies: copies})
	}
	r.Fewer[i].Groups++
}

func (m *Map) hasPrimary(g *Group) bool { return g.Primary.Node != NoNode && !g.Lost() }

// newestOf is the term of the newest older copy, also of nodes that are down.
func (m *Map) newestOf(g *Group) uint64 {
	term := uint64(0)
	for _, c := range g.Old {
		term = max(term, c.Term)
	}
	return term
}

// awaits says whether another node is about to get a copy, or this one is about to lose its copy.
func (m *Map) awaits(g *Group, id NodeID) bool {
	return !slices.Contains(g.Target, id) || slices.ContainsFunc(g.Target, func(t NodeID) bool {
		b := m.Current(t)
		return t != id && !(m.Intact(b) && slices.Contains(g.InSync, b))
	})
}

// AfterRemoval is the advice for a node that learns that it was removed.
const AfterRemoval = "its drives still hold its data. If the cluster lacks any of that, save it with `sheep disk export`. " +
	"To use the machine as a new node, empty its directories, which destroys the data"

// removedAdvice is AfterRemoval, or below level 4 the text of the released programs.
func (m *Map) removedAdvice(released string) string {
	if m.AtLevel(4) {
		return AfterRemoval
	}
	return released
}

// admitRemoval refuses to remove a node that may be the only way to some data, since a removed node
// cannot return. It comes before Removal.refuse, whose rules and texts are frozen.
func (m *Map) admitRemoval(id NodeID) error {
	n := m.Node(id)
	if n == nil || n.Removed {
		return nil
	}
	const ways = "bring it back, which loses nothing. If that is impossible, `sheep cluster recover force` lists what is lost without it"
	switch r, name := m.Removal(id), m.NodeName(id); {
	case n.Ended && r.Only > 0:
		return refuse(Busy, "node %s holds the only current copy of %d groups: %s", name, r.Only, ways)
	case n.Ended && r.Waiting > 0:
		return refuse(Busy, "node %s holds a current copy of %d groups that no node in service has: %s", name, r.Waiting, ways)
	case r.Old > 0:
		return refuse(Busy, "node %s has the newest copy that is left of %d groups: bring back the nodes or drives with their current copies, "+
			"which loses nothing. If that is impossible, start this node: `sheep cluster recover force` then continues with its copy, "+
			"and loses the later writes", name, r.Old)
	case n.Ended && r.Undecodable > 0:
		return refuse(Busy, "node %s holds shards without which %d groups cannot be decoded: %s", name, r.Undecodable, ways)
	}
	return nil
}

// refuse says why a node may not be removed; nil: it may.
func (r Removal) refuse(n *Node, name string) *Error {
	lives := !n.Ended // other members have all that a dead node has in sync
	switch {
	case r.Only > 0 && !lives:
		return refuse(Busy, "node %s holds the only current copy of %d groups: bring it back, or `sheep cluster recover force` gives them up", name, r.Only)
	case r.Old > 0:
		return refuse(Busy, "node %s has the newest copy that is left of %d groups: `sheep cluster recover force` has them go on with it", name, r.Old)
	case lives && !n.Draining && r.InSync > 0:
		return refuse(Busy, "node %s is still in sync for %d groups: `sheep node drain %s` first", name, r.InSync, name)
	case lives && !n.Draining && r.Shards > 0:
		return refuse(Busy, "node %s still holds shards of %d groups: `sheep node drain %s` first", name, r.Shards, name)
	case !lives && r.Undecodable > 0:
		return refuse(Busy, "node %s holds shards without which %d groups cannot be decoded: bring it back, or `sheep cluster recover force` gives them up", name, r.Undecodable)
	case lives && r.Busy > 0:
		return refuse(Busy, "node %s is being drained, and %d groups still need it: `sheep node list` shows how far that is", name, r.Busy)
	case lives && r.Stalled > 0:
		return refuse(Busy, "without node %s writes to %d groups would wait, fewer than min-copies would be left: add another node first", name, r.Stalled)
	case lives && r.Undecodable+r.Unprotected > 0:
		return refuse(Busy, "without node %s the encoded data of %d groups would have no redundancy: add another node first, or choose a smaller code with `sheep vdi alter-copy`",
			name, max(r.Undecodable, r.Unprotected))
	}
	return nil
}
