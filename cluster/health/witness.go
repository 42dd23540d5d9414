package health

import (
	"fmt"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// This file words what is special about two nodes that store data and a witness. Such a cluster
// survives the loss of any node, but has no redundancy until that node is back.

// pairOf returns the two nodes that store data; nil if the cluster has another shape.
func pairOf(m *state.Map) []*state.Node {
	nodes := slices.DeleteFunc(slices.Clone(m.Nodes), func(n *state.Node) bool { return n.Removed })
	all := len(nodes)
	if nodes = slices.DeleteFunc(nodes, func(n *state.Node) bool { return !storesData(n) }); all != 3 || len(nodes) != 2 {
		return nil
	}
	return nodes
}

// isWitness reports whether a node is the witness of a pair.
func isWitness(m *state.Map, id state.NodeID) bool {
	n := m.Node(id)
	return n != nil && !n.Removed && !storesData(n) && pairOf(m) != nil
}

// WhileAway says what guests risk while one node of a cluster with a witness is away. It is empty
// for other clusters. It presumes that guests continue.
func WhileAway(m *state.Map, id state.NodeID) string {
	pair := pairOf(m)
	if pair == nil {
		return ""
	}
	i := slices.IndexFunc(pair, func(n *state.Node) bool { return n.ID == id })
	if i < 0 {
		return "guests wait if another node fails"
	}
	return fmt.Sprintf("guests run on the single copy on node %s, and wait if it or the witness fails", m.NodeName(pair[1-i].ID))
}

// singleCopy is the clause of the status line for a missing node of the pair.
func (v *View) singleCopy(away *state.Node) string {
	if pairOf(v.Map) == nil || v.requestsWait() {
		return ""
	}
	return "; " + WhileAway(v.Map, away.ID)
}

// keepTwoCopies is for a pair with a witness whose pools want more copies. A secure cluster is
// formatted before its nodes are known, so this is a likely mistake.
func (p *planner) keepTwoCopies() {
	if pairOf(p.Map) != nil && slices.ContainsFunc(p.Map.LivePools(), func(pool *state.Pool) bool { return pool.Copies > 2 }) {
		p.manual("with two nodes and a witness, keep 2 copies: `sheep cluster alter-copy -c 2`, and `sheep vdi alter-copy NAME -c 2` for each VDI")
	}
}
