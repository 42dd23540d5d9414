package client

import (
	"encoding/json"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// The cluster map may know nodes by host names. A client that has reached one node gets their
// addresses from it, and so needs no DNS for the others.

// namesLooks is after how many looks of a watch it asks for the names again.
const namesLooks = 40

// askNames sends nothing if all nodes are known by IP addresses.
func (s *watchStream) askNames(conn *wire.Conn) {
	m := s.w.Map()
	if m != nil && slices.ContainsFunc(m.Nodes, func(n *state.Node) bool { return !n.Removed && wire.NameOf(n.Addr) != "" }) {
		conn.Send(&wire.Header{Kind: wire.KindWho, Flags: wire.FlagNames, ID: 3}, nil, nil, nil)
		conn.Flush()
	}
}

func takeNames(f *wire.Frame) {
	var names wire.Names
	if f.Status == wire.StatusOK && json.Unmarshal(f.Meta, &names) == nil {
		wire.Remember(names)
	}
}

// givenNodes are those of the configuration. A name of several nodes is followed by their
// addresses, because the node that the name leads to may run and yet not serve.
func (w *Watcher) givenNodes() (list []string) {
	for _, addr := range w.cfg.Nodes {
		list = append(append(list, addr), wire.Machines(addr)...)
	}
	return list
}
