package admin

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// levelsOf finds out what all programs can do. nodes are the answers of all nodes of m, each with
// the clients that follow the map by way of it.
func levelsOf(m *state.Map, nodes []Node) Levels {
	l := Levels{Now: m.Level(), Can: state.NewestLevel, Newest: state.NewestLevel}
	count := func(b Behind) {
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
		b := Behind{Node: &n.ID, Addr: n.Addr()}
		if n.Self == nil {
			b.Level, b.Program = heard[state.Member{Node: n.ID, Inc: n.Incarnation}], "it does not respond: start it; if it is permanently lost, remove it, which gives up its copies"
			count(b)
			continue
		}
		b.Level, b.Program = max(n.Self.Level, 1), "sheep "+n.Self.Version
		count(b)
		for _, c := range n.Self.Clients {
			count(Behind{Addr: c.Addr, Program: "sheep-nbd, or another program that uses the cluster", Level: c.Level})
		}
	}
	return l
}

// postUpgrade raises the cluster's level to the newest that all programs can do.
func (s *Server) postUpgrade(_ http.ResponseWriter, r *http.Request) (any, error) {
	if !s.node.Map().Formatted() {
		return nil, s.errNoMap()
	}
	ctx, cancel := context.WithTimeoutCause(r.Context(), proposeWait, ErrNoAnswer)
	defer cancel()
	m := s.node.Map()
	l := levelsOf(m, s.allNodes(ctx))
	switch {
	case l.Now == l.Newest:
		return l, nil
	case l.Can <= l.Now:
		return nil, fmt.Errorf("the cluster stays at level %d: install the newer release first for %s", l.Now, manage.BehindNames(l.Behind))
	}
	raise := &state.Raise{Level: l.Can}
	for _, n := range m.Nodes { // as they were before they were asked
		if !n.Removed {
			raise.Members = append(raise.Members, state.Member{Node: n.ID, Inc: n.Inc})
		}
	}
	res, err := s.node.Propose(ctx, &state.Command{ID: rand.Text(), Time: time.Now(), Raise: raise})
	if err == nil {
		err = res.Err()
	}
	if err != nil {
		return nil, fmt.Errorf("raise the cluster's level to %d: %w", l.Can, err)
	}
	l.Now = l.Can
	return l, nil
}
