package monitor

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// tellAfter is how many looks in a row must see another condition before the log says so: what is
// over within a second is not worth it.
const tellAfter = 2

// startGrace is how long a member may take to come into service before its log warns.
const startGrace = 15 * time.Second

// tell looks at the cluster once a second, for the health check and the metrics. It writes to the
// log whenever the condition changes, in the words of `cluster info`: whoever wonders in the
// morning why a guest paused finds it there.
func (s *Monitor) tell(ctx context.Context) {
	said, seen, times := manage.Condition(""), manage.Condition(""), 0
	nodes, begun := state.NoNode, time.Now()
	var heard answers
	for {
		m := s.node.Map()
		nodes = s.sayJoined(nodes)
		now := s.look(ctx, &heard)
		s.told.Store(new(s.latest.worse(now, m)))
		if now.Is != seen {
			seen, times = now.Is, 0
		}
		starting := said == "" && seen != manage.Running && s.node.Cluster() != "" && time.Since(begun) < startGrace
		if times++; times >= tellAfter && seen != said && !starting {
			first := said == ""
			said = seen
			if !first || said != manage.Running { // otherwise nothing was ever wrong
				s.say(s.Status(ctx))
			}
		}
		for range restLooks {
			select {
			case <-beat.After(sampleEvery):
			case <-ctx.Done():
				return
			}
			if seen != manage.Running || said != manage.Running || m != s.node.Map() || !s.cfg.Resting() {
				break
			}
			s.told.Store(new(s.latest.worse(now, m)))
		}
	}
}

// A look goes through all groups. A healthy node without troubles makes one in so many.
const restLooks = 10

func (s *Monitor) say(st manage.Status) {
	s.latest.renew()
	expected := func(f health.Finding) bool { return f.Code == health.CopiesMissing && f.Expected }
	if st.State == "running" || st.State == "degraded" && slices.ContainsFunc(st.Findings, expected) {
		s.cfg.Log.Info("cluster", "status", st.Text)
		return
	}
	s.cfg.Log.Warn("cluster", "status", st.Text, "next", cmp.Or(st.Next, "watch `sheep status`"))
}

// sayJoined logs one line for each node from the number first on, and returns the next number.
func (s *Monitor) sayJoined(first state.NodeID) state.NodeID {
	m := s.node.Map()
	if !m.Formatted() || s.node.ID() == state.NoNode {
		return first // the map may be an old one from raft's log
	}
	for _, n := range m.Nodes {
		if n.ID >= first {
			s.cfg.Log.Info("a new node has joined", "address", n.Addr) // its name follows later
		}
	}
	return m.NextNode
}

// look finds the condition from what this node knows. It asks only the nodes that may explain why
// something is missing.
func (s *Monitor) look(ctx context.Context, heard *answers) manage.Told {
	self, m := s.ThisNode(), s.node.Map()
	var nodes []manage.Node
	switch voters := s.node.Voters(); {
	case !m.Formatted() && s.node.Cluster() != "":
		nodes = heard.of(allMet, s.size(m), func() []manage.Node { return s.strangers(ctx) })
	case !m.Formatted() || m.ShutDown:
	case self.Self.Lease:
		nodes = heard.of(theMissing, s.size(m), func() []manage.Node { return s.lookAtMissing(ctx, m) })
		nodes = append(slices.DeleteFunc(nodes, func(n manage.Node) bool { return m.InService(m.Current(n.ID)) }), self)
	default:
		nodes = heard.of(theVoters, s.size(m), func() []manage.Node {
			list := slices.DeleteFunc(NodesOf(m), func(n manage.Node) bool { return !slices.Contains(voters, n.UUID) })
			s.Ask(ctx, list)
			return list
		})
	}
	f := s.factsOf(m, self.Self, nodes)
	f.Asked = false
	return toldOf(health.Assess(f).Summary(), manage.LabelsOf(NodesOf(m)))
}

func toldOf(sum health.Summary, names manage.Labels) manage.Told {
	return manage.Told{Is: manage.Condition(sum.Is), Text: names.Spell(sum.Text), Next: names.Spell(sum.Next)}
}
