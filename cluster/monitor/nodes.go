package monitor

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// epochsOf writes the history with the newest first.
func epochsOf(m *state.Map) []manage.Epoch {
	out := make([]manage.Epoch, 0, len(m.Epochs))
	for _, e := range slices.Backward(m.Epochs) {
		names := make([]string, 0, len(e.Nodes))
		for _, id := range e.Nodes {
			if n := m.Node(id); n != nil {
				names = append(names, fmt.Sprintf("%s:%d", n.Addr, n.VNodes))
			}
		}
		out = append(out, manage.Epoch{Epoch: e.Epoch, Time: e.Time, Nodes: names})
	}
	return out
}

// NodesOf says what the map says of each node that was not removed.
func NodesOf(m *state.Map) []manage.Node {
	at := make(map[state.NodeID]int)
	var out []manage.Node
	for _, n := range m.Nodes {
		if n.Removed {
			continue
		}
		host, port := splitAddr(n.Addr)
		at[n.ID] = len(out)
		out = append(out, manage.Node{ID: n.ID, UUID: n.UUID, Host: host, Port: port, NBD: n.NBD, Zone: n.Zone, VNodes: n.VNodes, State: NodeState(n),
			Since: n.Since, Incarnation: n.Inc, Name: n.Name, Maintenance: n.Maintenance})
		if len(n.PeerAddrs) > 0 {
			out[at[n.ID]].PeerAddrs = new(n.PeerAddrs)
		}
		if !n.Up {
			out[at[n.ID]].DownSince = n.Since
		}
	}
	manage.NameNodes(out)
	for i := range out {
		if out[i].State == "draining" {
			r := m.Removal(out[i].ID)
			out[i].Removal = &r
		}
	}
	for _, g := range m.Groups {
		if i, ok := at[g.Primary.Node]; ok {
			out[i].Primaries++
		}
		for _, member := range g.InSync {
			if i, ok := at[member.Node]; ok && out[i].Incarnation == member.Inc {
				out[i].InSync++
			}
		}
		for _, id := range g.Target {
			if i, ok := at[id]; ok {
				out[i].Target++
			}
		}
	}
	return out
}

// MetNodes are nodes that only gossip knows yet, numbered by address for the moment.
func MetNodes(met []Peer) []manage.Node {
	slices.SortFunc(met, func(a, b Peer) int { return strings.Compare(a.Addr, b.Addr) })
	out := make([]manage.Node, len(met))
	for i, p := range met {
		host, port := splitAddr(p.Addr)
		out[i] = manage.Node{ID: state.NodeID(i), UUID: p.UUID, Host: host, Port: port, Zone: p.Zone, VNodes: p.VNodes, State: stateUnformatted}
		if p.Cluster != "" {
			out[i].State = stateWaiting
		}
	}
	return out
}

func splitAddr(addr string) (host string, port int) {
	host, text, _ := net.SplitHostPort(addr)
	port, _ = strconv.Atoi(text)
	return host, port
}

// NodeState is the word for manage.Node.State.
func NodeState(n *state.Node) string {
	switch {
	case n.Draining:
		return "draining"
	case n.Out:
		return "out"
	case n.Up:
		return "up"
	}
	return "down"
}
