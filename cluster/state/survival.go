package state

import (
	"maps"
	"slices"
)

// Impact is what guests would notice if some nodes were lost now.
type Impact struct {
	NoQuorum    bool `json:"noQuorum,omitempty"`    // all requests would wait
	Unreadable  int  `json:"unreadable,omitempty"`  // groups without a copy in sync
	Unwritable  int  `json:"unwritable,omitempty"`  // groups with fewer than min-copies, but not none
	Undecodable int  `json:"undecodable,omitempty"` // groups with fewer than K holders
}

// Survived reports that all reads and writes would continue.
func (i Impact) Survived() bool { return i == Impact{} }

// count adds n groups that have so many copies left.
func (i *Impact) count(n, copies int, p *Pool) {
	switch {
	case copies == 0:
		i.Unreadable += n
	case copies < p.MinCopies:
		i.Unwritable += n
	}
}

// Survival lists the single losses that the cluster would not survive, given its voters and its
// in-sync sets as they are now.
//
// A node ends when its first drive fails, and keeps at most one copy of a group on all its drives.
// So the cluster survives the loss of any drive exactly if it survives the loss of any node.
type Survival struct {
	Now   Impact            // without any further loss
	Nodes map[NodeID]Impact // of the nodes in service whose loss is not survived
	Zones map[string]Impact // likewise; a node without a zone is only in Nodes
	Zoned bool              // a node in service has a zone
}

// AnyNode reports that the loss of any one drive or node is survived.
func (s Survival) AnyNode() bool { return s.Now.Survived() && len(s.Nodes) == 0 }

// AnyZone reports that the loss of any one zone is survived.
func (s Survival) AnyZone() bool { return s.AnyNode() && len(s.Zones) == 0 }

// Survival computes what the cluster survives. voters are the UUIDs of raft's voters.
func (m *Map) Survival(voters []string) Survival {
	s := Survival{
		Now:   m.ImpactOf(voters),
		Nodes: impacts(m, voters, func(n *Node) NodeID { return n.ID }),
		Zones: impacts(m, voters, func(n *Node) string { return n.Zone }),
		Zoned: slices.ContainsFunc(m.Nodes, func(n *Node) bool { return n.Up && n.Zone != "" }),
	}
	delete(s.Zones, "")
	maps.DeleteFunc(s.Nodes, func(_ NodeID, i Impact) bool { return i.Survived() })
	maps.DeleteFunc(s.Zones, func(_ string, i Impact) bool { return i.Survived() })
	return s
}

// ImpactOf computes the impact of losing all these nodes at once.
func (m *Map) ImpactOf(voters []string, lost ...NodeID) Impact {
	var impact Impact
	votes := 0
	for _, n := range m.Nodes {
		if n.Up && slices.Contains(voters, n.UUID) && !slices.Contains(lost, n.ID) {
			votes++
		}
	}
	impact.NoQuorum = votes <= len(voters)/2
	for _, p := range m.Pools {
		for _, g := range m.PoolGroups(p.ID) {
			left := slices.DeleteFunc(m.replicas(g), func(n *Node) bool { return slices.Contains(lost, n.ID) })
			impact.count(1, len(left), p)
			if m.holdersWithout(g, lost) < m.ShardsNeeded(g) {
				impact.Undecodable++
			}
		}
	}
	return impact
}

// impacts is ImpactOf for every failure domain that has a node in service, in one pass.
func impacts[D comparable](m *Map, voters []string, domain func(*Node) D) map[D]Impact {
	now, all := m.ImpactOf(voters), map[D]Impact{}
	votes, total := map[D]int{}, 0
	for _, n := range m.Nodes {
		if n.Up && slices.Contains(voters, n.UUID) {
			votes[domain(n)]++
			total++
		}
	}
	for _, n := range m.Nodes {
		if n.Up {
			impact := now
			impact.NoQuorum = total-votes[domain(n)] <= len(voters)/2
			all[domain(n)] = impact
		}
	}
	held := map[D]int{}
	for _, p := range m.Pools {
		for _, g := range m.PoolGroups(p.ID) {
			clear(held)
			copies := m.replicas(g)
			for _, n := range copies {
				held[domain(n)]++
			}
			for d, lost := range held {
				impact := all[d]
				impact.count(-1, len(copies), p)
				impact.count(1, len(copies)-lost, p)
				all[d] = impact
			}
			shardImpacts(m, g, domain, all)
		}
	}
	return all
}

// shardImpacts counts a group for each domain without which it could no longer be decoded.
func shardImpacts[D comparable](m *Map, g *Group, domain func(*Node) D, all map[D]Impact) {
	spare := m.HoldersUp(g) - m.ShardsNeeded(g)
	if m.ShardsNeeded(g) == 0 || spare < 0 {
		return
	}
	held := map[D]int{}
	for _, id := range g.Holders {
		if n := m.Node(id); n != nil && n.Up {
			held[domain(n)]++
		}
	}
	for d, shards := range held {
		if impact := all[d]; shards > spare {
			impact.Undecodable++
			all[d] = impact
		}
	}
}

// replicas are the nodes in service that have a group's copy in sync.
func (m *Map) replicas(g *Group) []*Node {
	if g.Lost() {
		return nil
	}
	var list []*Node
	for _, b := range g.InSync {
		if m.InService(b) {
			list = append(list, m.Nodes[b.Node])
		}
	}
	return list
}
