package manage

import (
	"context"
	"slices"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// surveyWait is how long a removal waits for primaries to list their shards.
const surveyWait = 20 * time.Second

// checkShardsOf refuses the removal of a node whose shards may be needed, because other holders
// lack theirs. The cluster map refuses what follows from holders that are down.
func (m *Manager) checkShardsOf(ctx context.Context, now *state.Map, id state.NodeID) error {
	if m.Reports == nil || now.Removal(id).Shards == 0 || now.Removal(id).Undecodable > 0 {
		return nil
	}
	for until := time.Now().Add(surveyWait); ; {
		nodes, err := m.Reports.Nodes(ctx)
		if err == nil {
			now, err = m.Cluster.Family(ctx, "")
		}
		if err != nil {
			return err
		}
		needed, unknown := shardsAtRisk(now, nodes, id)
		switch name := now.NodeName(id); {
		case needed > 0:
			return Refuse(syscall.EBUSY, ShardsNeeded, "node %s holds shards that %s cannot spare, because other holders lack theirs",
				name, units.Count(needed, "group", "groups"))
		case unknown == 0:
			return nil
		case time.Now().After(until):
			return Refuse(syscall.EBUSY, ShardsNeeded, "node %s holds shards of %s whose primaries have not listed the other shards",
				name, units.Count(unknown, "group", "groups"))
		}
		if err := wait.Sleep(ctx, healthPause); err != nil {
			return err
		}
	}
}

// ShardsNeeded is the removal of a node without which encoded data may be lost.
const ShardsNeeded Reason = "shards-needed"

// shardsAtRisk counts the groups with shards on a node that could not be decoded without it, and
// those for which that is not known.
func shardsAtRisk(m *state.Map, nodes []Node, id state.NodeID) (needed, unknown int) {
	reports, reporting := map[state.GroupID]ShardGroup{}, map[state.NodeID]bool{}
	for _, r := range ShardGroupsOf(nodes) {
		reports[r.Group] = r
	}
	for _, n := range nodes {
		reporting[n.ID] = n.Self != nil && n.Self.Lease
	}
	for _, g := range m.Groups {
		switch r := reports[g.ID]; {
		case !slices.Contains(g.Holders, id):
		case r.Pending || !reporting[g.Primary.Node]:
			unknown++
		case r.Unreadable > 0, m.Node(id).Up && r.Missing > 0 && r.Spare <= 0:
			needed++
		}
	}
	return needed, unknown
}
