package state

import (
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/place"
)

// BlockingNodes are the nodes that are down and for which writes wait: some group cannot reach
// min-copies until one of them returns or is given up, and a node in service could take its place.
//
// A target that is in service counts although it is not in sync, because its resync ends the wait.
// So does one that is just starting. A rolling restart therefore makes no node a blocking one.
func (m *Map) BlockingNodes() []NodeID {
	if !slices.ContainsFunc(m.Nodes, func(n *Node) bool { return n.Ended && n.stores() }) {
		return nil
	}
	var list []NodeID
	for _, p := range m.LivePools() {
		spare := slices.DeleteFunc(m.Weights(p.Class), func(w place.Node[NodeID]) bool { return !m.Nodes[w.ID].Up })
		if len(spare) < p.MinCopies {
			continue
		}
		for _, g := range m.PoolGroups(p.ID) {
			down := slices.DeleteFunc(slices.Clone(g.Target), func(id NodeID) bool { return !m.Nodes[id].Ended })
			if len(g.Target)-len(down) >= p.MinCopies || !m.hasPrimary(g) || len(m.replicas(g)) >= p.MinCopies {
				continue
			}
			for _, id := range down {
				if m.Nodes[id].stores() && !slices.Contains(list, id) {
					list = append(list, id)
				}
			}
		}
	}
	slices.Sort(list)
	return list
}
