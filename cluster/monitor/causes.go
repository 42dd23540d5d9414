package monitor

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

// A node that runs but cannot be used needs something else than a start. This file collects the
// evidence: the way in which a request to it fails, and gossip, which needs no certificates.

// missingWait bounds the periodic request to nodes that are out of service and seem to run.
const missingWait = 500 * time.Millisecond

// explain sets n.Cause. err is the outcome of the request to the node.
func (s *Monitor) explain(n *manage.Node, err error) {
	if err == nil && n.Self != nil && n.Self.Lease {
		return
	}
	m, started := s.node.Map(), s.started()
	e := health.Evidence{Now: time.Now(), Addr: n.Addr(), Agreed: s.leased(), Required: m.Level()}
	if e.Failure, e.Refusal = failureOf(err); n.Taken != nil && *n.Taken == state.NoNode {
		e.Failure = health.WithoutCluster
	}
	for _, p := range s.node.Met() {
		if p.UUID == n.UUID && !p.Gone {
			e.Gossip = p.Addr
		}
	}
	if s.cfg.LastLevel != nil {
		e.Level = s.cfg.LastLevel(n.UUID)
	}
	if known := m.NodeByUUID(n.UUID); known == nil {
		e.Silent = e.Now.Sub(started)
	} else if !known.Up {
		e.Silent = min(e.Now.Sub(known.Since), e.Now.Sub(started))
	}
	if n.Self != nil && n.Self.NoRoom == nil {
		e.LeasesLost = n.Self.LeasesLost
	}
	n.Cause = e.Cause()
}

// failureOf sorts the error of a request. If the other node refuses, its reason arrives as text.
func failureOf(err error) (f health.Failure, refusal string) {
	if err == nil {
		return health.NoFailure, ""
	}
	if theirs, ok := errors.AsType[*manage.Error](err); ok {
		refusal = strings.TrimPrefix(theirs.Text, "access denied: ")
	}
	if conn, ok := errors.AsType[*manage.ConnError](err); ok && conn.Err != nil {
		err = conn.Err // a ConnError shows only the innermost text
	}
	says := func(words ...string) bool {
		return slices.ContainsFunc(words, func(w string) bool { return strings.Contains(err.Error(), w) })
	}
	switch {
	case says(trust.ErrExpired.Error(), "is not valid before"):
		return health.OutOfDate, refusal
	case says(trust.ErrForeign.Error(), trust.ErrSelfSigned.Error(), trust.ErrUnlisted.Error(), trust.ErrRemoved.Error()):
		return health.Untrusted, refusal
	case says("does not answer TLS"):
		return health.WithoutTLS, refusal
	case refusal != "":
		return health.Refused, refusal
	}
	return health.Unreachable, ""
}

// lookAtMissing explains the nodes that are out of service. It asks only those that gossip lists,
// and only briefly, so that a dead machine does not delay the health check.
func (s *Monitor) lookAtMissing(ctx context.Context, m *state.Map) (nodes []manage.Node) {
	if !slices.ContainsFunc(m.Nodes, func(n *state.Node) bool { return !n.Removed && n.VNodes > 0 && !n.Up }) {
		return nil
	}
	met := s.node.Met()
	var running []manage.Node
	for _, n := range NodesOf(m) {
		switch {
		case m.Node(n.ID).Up:
		case slices.ContainsFunc(met, func(p Peer) bool { return p.UUID == n.UUID && !p.Gone }):
			running = append(running, n)
		default:
			s.explain(&n, nil)
			nodes = append(nodes, n)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, missingWait)
	defer cancel()
	s.Ask(ctx, running)
	return append(nodes, running...)
}
