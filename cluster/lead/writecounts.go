package lead

import (
	"context"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// countPeriod is the least time between two records of the nodes' write counts. A node raises its
// count only after the last one was recorded, so a write is on record after two periods at most.
const countPeriod = 30 * time.Second

// countWrites records the write counts that have risen. Only Run calls it.
func (l *Leader) countWrites(ctx context.Context, m *state.Map) {
	if time.Since(l.counted) < countPeriod {
		return
	}
	var counts map[state.NodeID]uint64
	for _, n := range m.Nodes {
		if count := l.keeper.WriteCount(n.UUID); n.Up && count > m.WriteCounts[n.ID] {
			if counts == nil {
				counts = map[state.NodeID]uint64{}
			}
			counts[n.ID] = count
		}
	}
	if l.counted = time.Now(); counts != nil {
		l.task(ctx, "write counts", func(ctx context.Context) bool {
			return l.propose(ctx, "write counts", &state.Command{CountWrites: &state.CountWrites{Counts: counts}})
		})
	}
}
