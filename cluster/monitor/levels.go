package monitor

import (
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// LevelsOf finds out what all programs can do. nodes are the answers of all nodes of m, each with
// the clients that follow the map by way of it.
func LevelsOf(m *state.Map, nodes []manage.Node) manage.Levels {
	l := manage.Levels{Now: m.Level(), Can: state.NewestLevel, Newest: state.NewestLevel}
	count := func(b manage.Behind) {
		l.Can = min(l.Can, max(b.Level, 1))
		if b.Level < l.Newest {
			l.Behind = append(l.Behind, b)
		}
	}
	heard := map[state.Member]int{}
	for _, n := range nodes {
		if n.Self != nil {
			for _, h := range n.Self.Heard {
				b := state.Member{Node: h.Node, Inc: h.Incarnation}
				heard[b] = max(heard[b], h.Level)
			}
		}
	}
	for _, n := range nodes {
		b := manage.Behind{Node: &n.ID, Addr: n.Addr()}
		if n.Self == nil {
			b.Level, b.Program = heard[state.Member{Node: n.ID, Inc: n.Incarnation}], "it does not respond: start it; if it is permanently lost, remove it, which gives up its copies"
			count(b)
			continue
		}
		b.Level, b.Program = max(n.Self.Level, 1), "sheep "+n.Self.Version
		count(b)
		for _, c := range n.Self.Clients {
			count(manage.Behind{Addr: c.Addr, Program: "sheep-nbd, or another program that uses the cluster", Level: c.Level})
		}
	}
	return l
}
