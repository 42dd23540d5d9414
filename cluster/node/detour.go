package node

import (
	"math/rand/v2"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// If two nodes cannot reach each other, and a third one reaches both, then raft, leases and
// proposals go by way of the third (wire.Detour). Otherwise a node that does not reach the leader
// would have no lease, and its clients would hang.

// others are the addresses of nodes that may know a way to addr, in any order.
func (m *membership) others(addr string) []string {
	if !m.started.Load() {
		return nil
	}
	var list []string
	for _, o := range m.Map().Nodes {
		if o.Up && !o.Removed && o.Addr != addr && o.Addr != m.addr {
			list = append(list, o.Addr)
		}
	}
	rand.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list
}

// nodeAt says whether another node of this cluster has that address. A detour to this node itself
// would pass for a connection of the daemon's user.
func (m *membership) nodeAt(addr string) bool {
	return addr != m.addr && slices.ContainsFunc(m.Map().Nodes, func(o *state.Node) bool { return !o.Removed && o.Addr == addr })
}
