package admin

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// tellAfter is how many looks in a row must see another condition before the log says so: what is
// over within a second is not worth it.
const tellAfter = 2

// tell looks at the cluster once a second, for the health check and the metrics. It writes to the
// log whenever the condition changes, in the words of `cluster info`: whoever wonders in the
// morning why a guest paused finds it there.
func (s *Server) tell(ctx context.Context) {
	said, seen, times := Condition(""), Condition(""), 0
	nodes := state.NoNode
	for {
		m := s.node.Map()
		nodes = s.sayJoined(nodes)
		now := s.look(ctx)
		s.known.Store(new(s.latest.worse(now, m)))
		if now.Condition != seen {
			seen, times = now.Condition, 0
		}
		if times++; times >= tellAfter && seen != said {
			first := said == ""
			said = seen
			if !first || said != Running { // otherwise nothing was ever wrong
				s.say(s.status(ctx))
			}
		}
		for range restLooks {
			select {
			case <-beat.After(sampleEvery):
			case <-ctx.Done():
				return
			}
			if seen != Running || said != Running || m != s.node.Map() || !s.can.Resting() {
				break
			}
		}
	}
}

// A look goes through all groups. A healthy node at rest makes one in so many.
const restLooks = 10

func (s *Server) say(st Status) {
	s.latest.renew()
	if st.State == "running" {
		s.log.Info("cluster", "status", st.Text)
		return
	}
	s.log.Warn("cluster", "status", st.Text, "next", cmp.Or(st.Next, "watch `sheep cluster info`"))
}

// sayJoined logs one line for each node from the number first on, and returns the next number.
func (s *Server) sayJoined(first state.NodeID) state.NodeID {
	m := s.node.Map()
	if !m.Formatted() || s.node.ID() == state.NoNode {
		return first // the map may be an old one from raft's log
	}
	for _, n := range m.Nodes {
		if n.ID >= first {
			s.log.Info("a new node has joined", "node", n.ID, "address", n.Addr)
		}
	}
	return m.NextNode
}

// look finds the condition from what this node knows. It asks only the nodes that may explain why
// something is missing.
func (s *Server) look(ctx context.Context) diagnosis {
	self := s.thisNode()
	f := s.factsOf(s.node.Map(), self)
	switch {
	case !f.m.Formatted() && f.cluster != "":
		f.nodes = s.strangers(ctx)
	case !f.m.Formatted() || f.m.ShutDown:
	case f.lease:
		f.nodes = append(s.lookAtMissing(ctx, f), self)
	default:
		f.nodes = slices.DeleteFunc(nodesOf(f.m), func(n Node) bool { return !slices.Contains(f.voters, n.UUID) })
		s.askEach(ctx, f.nodes)
	}
	return diagnose(f)
}

// factsOf is what this node, n, knows without asking others.
func (s *Server) factsOf(m *state.Map, n Node) *facts {
	join := s.joinFaults()
	return &facts{now: time.Now(), m: m, cluster: s.node.Cluster(), lease: n.Self.Lease, voters: s.node.Voters(), waits: n.Self.Waits, since: s.since(),
		join: join, rescue: s.rescuePending(), split: s.can.RescueSplit(), secure: s.securityStep() >= state.PreferTLS, slow: n.Self.SlowNodes, slowDrives: slowDrivesOf(n), detours: n.Self.Detours,
		self: n.UUID, clones: n.Self.Clones, fork: n.Self.Fork, formatted: n.Self.Formatted, labels: manage.LabelsOf(nodesOf(m)), replaces: s.can.Replacing(), fetching: fetchesLog(n.Self), movedFrom: s.movedFrom()}
}
