package admin

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Levels says what the cluster's programs may say to each other, and what they could.
type Levels struct {
	Now    int      `json:"now"`              // the cluster's level
	Can    int      `json:"can"`              // the highest that all nodes and clients can do
	Newest int      `json:"newest"`           // the highest that the node asked can do
	Behind []Behind `json:"behind,omitempty"` // who cannot do Newest
}

// Behind is a program that keeps the cluster from a higher level.
type Behind struct {
	Node    *state.NodeID `json:"node,omitempty"` // absent: a client
	Addr    string        `json:"addr"`           // host:port
	Program string        `json:"program"`
	Level   int           `json:"level"` // that it can do; 0: nobody knows
}

func (b Behind) String() string {
	if b.Node == nil {
		return fmt.Sprintf("client %s (%s)", b.Addr, b.Program)
	}
	return fmt.Sprintf("node %s (%s)", b.Addr, b.Program)
}

// Words is the line that `cluster info` has for it; "" when there is nothing to say.
func (l *Levels) Words() string {
	switch {
	case l.Can > l.Now:
		return fmt.Sprintf("%d; all nodes and clients can do %d: `sheep cluster upgrade` raises it, and ends the way back to older programs", l.Now, l.Can)
	case l.Now < l.Newest:
		return fmt.Sprintf("%d; level %d waits for %s", l.Now, l.Newest, names(l.Behind))
	}
	return ""
}

// behindMost bounds how many programs one line names.
const behindMost = 8

func names(list []Behind) string {
	var words []string
	for i, b := range list {
		if i == behindMost {
			words = append(words, fmt.Sprintf("%d more", len(list)-i))
			break
		}
		words = append(words, b.String())
	}
	return strings.Join(words, ", ")
}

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
		b := Behind{Node: &n.ID, Addr: n.addr()}
		if n.Self == nil {
			b.Level, b.Program = heard[state.Member{Node: n.ID, Inc: n.Incarnation}], "it does not answer: start it, or remove it"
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
		return nil, fmt.Errorf("the cluster stays at level %d: install the newer release first for %s", l.Now, names(l.Behind))
	}
	raise := &state.Raise{Level: l.Can}
	for _, n := range m.Nodes { // as they were before they were asked
		if !n.Removed {
			raise.Members = append(raise.Members, state.Member{Node: n.ID, Inc: n.Inc})
		}
	}
	res, err := s.node.Propose(ctx, &state.Command{ID: newID(), Time: time.Now(), Raise: raise})
	if err == nil {
		err = res.Err()
	}
	if err != nil {
		return nil, fmt.Errorf("raise the cluster's level to %d: %w", l.Can, err)
	}
	l.Now = l.Can
	return l, nil
}
