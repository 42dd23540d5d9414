package manage

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// ShardsNeeded is the removal of a node without which data may be lost, because other nodes lack
// their shards or copies.
const ShardsNeeded Reason = "shards-needed"

// surveyWait is how long a removal waits for primaries to list their shards.
const surveyWait = 20 * time.Second

// tryRemoval asks the model whether a node can be removed, and waits a while if it cannot tell.
func (m *Manager) tryRemoval(ctx context.Context, id state.NodeID) (health.Verdict, error) {
	for until := time.Now().Add(surveyWait); ; {
		f, err := m.factsWith(ctx, nil)
		if err != nil {
			return health.Verdict{}, err
		}
		verdict := health.Try(f, health.Op{Kind: health.RemoveNode, Subject: health.OfNode(id)})
		if verdict.Answer != health.Unknown || time.Now().After(until) {
			return verdict, nil
		}
		if err := wait.Sleep(ctx, healthPause); err != nil {
			return verdict, err
		}
	}
}

// warnOfAside reports the blocks that a node has set aside, if it answers.
func (m *Manager) warnOfAside(ctx context.Context, n *state.Node) {
	if !n.Up {
		return
	}
	if f, err := m.factsWith(ctx, nil); err == nil && f.Reports[n.ID] != nil {
		for _, a := range f.Reports[n.ID].Aside {
			m.warn("", "Warning: on node %s, %s", f.Map.NodeName(n.ID), health.AsideWarning(a.Dir))
		}
	}
}

// checkRemoval refuses a removal that only the nodes' reports speak against. The cluster map
// refuses the others itself.
func (m *Manager) checkRemoval(ctx context.Context, id state.NodeID) error {
	verdict, err := m.tryRemoval(ctx, id)
	if no, ok := errors.AsType[*health.Refusal](verdict.Refusal); ok && err == nil {
		return Refuse(syscall.EBUSY, ShardsNeeded, "%s", no.Text)
	}
	return err
}
