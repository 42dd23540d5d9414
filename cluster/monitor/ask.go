package monitor

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

const (
	fanOutMax = 32 // nodes asked at the same time
	// AskWait bounds one node's answer to a short question.
	AskWait = 3 * time.Second
)

// Each calls f for all of nodes, some at a time, and returns when all are done.
func Each(nodes []manage.Node, f func(i int, n *manage.Node)) {
	var g errgroup.Group
	g.SetLimit(fanOutMax)
	for i := range nodes {
		g.Go(func() error { f(i, &nodes[i]); return nil })
	}
	g.Wait()
}

// Nodes asks every node of the map for itself.
func (s *Monitor) Nodes(ctx context.Context) []manage.Node {
	m := s.node.Map()
	if !m.Formatted() {
		return s.strangers(ctx)
	}
	nodes := NodesOf(m)
	s.Ask(ctx, nodes)
	manage.NameNodes(nodes)
	if !s.leased() { // the map is old: who does not answer is no node that is up
		for i := range nodes {
			if n := &nodes[i]; n.Self == nil && n.State == "up" {
				n.State = "down"
			}
		}
	}
	return nodes
}

// Ask adds to nodes what they say of themselves.
func (s *Monitor) Ask(ctx context.Context, nodes []manage.Node) {
	self := s.node.UUID()
	Each(nodes, func(_ int, n *manage.Node) {
		if n.UUID == self { // it has no number before it is registered
			n.Self = new(s.Self())
			return
		}
		answer, err := s.ask(ctx, n)
		if err == nil && answer.UUID != n.UUID {
			err, n.Taken = fmt.Errorf("node %d answers at the address of node %d", answer.ID, n.ID), &answer.ID
		}
		if err != nil {
			n.Fault = err.Error()
		} else {
			n.Self = answer.Self
		}
		s.explain(n, err)
	})
}

// ask also compares the node's clock with this one's.
func (s *Monitor) ask(ctx context.Context, n *manage.Node) (manage.Node, error) {
	ctx, cancel := context.WithTimeout(ctx, AskWait)
	defer cancel()
	sent := time.Now()
	answer, err := s.cfg.Client(n.Addr()).Node(ctx)
	if err == nil && answer.Self != nil && !answer.Self.Clock.IsZero() { // it read its clock between then and now
		n.ClockAhead = (max(time.Until(answer.Self.Clock), 0) + min(answer.Self.Clock.Sub(sent), 0)).Seconds()
	}
	return answer, err
}

// strangers are the nodes that gossip knows, for a node without a map: those that a format would
// make a cluster of, or members that wait for their quorum.
func (s *Monitor) strangers(ctx context.Context) []manage.Node {
	nodes := MetNodes(s.node.Met())
	Each(nodes, func(_ int, n *manage.Node) {
		var answer manage.Node
		var err error
		if n.UUID == s.node.UUID() { // with a wrong clock it would refuse its own certificate
			answer = s.ThisNode()
		} else if answer, err = s.ask(ctx, n); err != nil {
			n.Fault = err.Error()
			s.explain(n, err)
		}
		if n.Self = answer.Self; answer.State == stateWaiting {
			n.State = stateWaiting
		}
	})
	manage.NameNodes(nodes)
	return nodes
}

// AskServing is Nodes without a question to nodes that are down, which would delay the answer.
func (s *Monitor) AskServing(ctx context.Context, m *state.Map) []manage.Node {
	var up, down []manage.Node
	for _, n := range NodesOf(m) {
		if m.Node(n.ID).Up {
			up = append(up, n)
		} else {
			down = append(down, n)
		}
	}
	s.Ask(ctx, up)
	return slices.Concat(up, down)
}
