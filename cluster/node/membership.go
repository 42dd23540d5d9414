package node

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/sheepdog-go/sheepdog/cluster/consensus"
	"github.com/sheepdog-go/sheepdog/cluster/door"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

// membership is who this node is, and its part in what the cluster agrees on.
type membership struct {
	dir   *dir
	addr  string               // where others dial this node
	cons  *consensus.Consensus // set by Start
	trust *trust.Member        // set by Start
	door  *door.Door           // set by Start; nil: the node is not private

	// started says that raft and gossip have started. What raft's goroutines ask for must not use
	// them before.
	started atomic.Bool

	cluster atomic.Pointer[string]       // that it belongs to, and whose raft traffic is let in
	self    atomic.Pointer[state.Member] // registered; nil before
	leaving atomic.Bool                  // it registers no more
}

func newMembership(d *dir, addr string) *membership {
	m := &membership{dir: d, addr: addr}
	m.setCluster(d.get().Cluster)
	return m
}

// UUID is the node's identity.
func (m *membership) UUID() string { return m.dir.get().UUID }

// Self is this node and its incarnation, as registered; Node is state.NoNode before that.
func (m *membership) Self() state.Member {
	if self := m.self.Load(); self != nil {
		return *self
	}
	return state.Member{Node: state.NoNode}
}

// Cluster is the cluster that this node belongs to; "": none yet.
func (m *membership) Cluster() string { return *m.cluster.Load() }

func (m *membership) setCluster(id string) { m.cluster.Store(&id) }

// Map is the agreed map as this node has applied it.
func (m *membership) Map() *state.Map { return m.cons.Map() }

// Propose has the cluster decide on a command, and returns once this node's map shows the outcome.
func (m *membership) Propose(ctx context.Context, cmd *state.Command) (state.Result, error) {
	return m.cons.Propose(ctx, cmd)
}

// knows says whether an incarnation is this directory's.
func (m *membership) knows(inc uint64) bool {
	return slices.Contains(m.dir.get().Incarnations, inc)
}

// votes says whether this node is one of raft's voters, and has the log to act as one.
func (m *membership) votes() bool {
	return !m.cons.Fetching() && slices.Contains(m.cons.Voters(), m.UUID())
}
