package monitor

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Space asks the nodes in service.
func (s *Monitor) Space(ctx context.Context, m *state.Map) manage.Space {
	return manage.SpaceOf(m, s.AskServing(ctx, m), time.Now())
}

const (
	recordEvery = 3 * time.Hour    // between two samples in the map
	recordCheck = 10 * time.Minute // between two looks whether one is due
)

// recordSpace has the leader's node keep the history that forecasts rest on, until ctx ends. The
// history is in the cluster map, so it outlives restarts and leaders.
func (s *Monitor) recordSpace(ctx context.Context) {
	for {
		select {
		case <-beat.After(recordCheck):
		case <-ctx.Done():
			return
		}
		m := s.node.Map()
		if !m.Served() || !s.node.Self().Leader {
			continue
		}
		if n := len(m.SpaceHistory); n > 0 && time.Since(m.SpaceHistory[n-1].Time).Abs() < recordEvery {
			continue
		}
		space := s.Space(ctx, m)
		// A sample must not lack a primary's groups, or count a transfer's twice.
		if h := manage.HealthOf(m); h.Waiting+h.Lost > 0 || len(m.Transfers) > 0 || slices.ContainsFunc(m.Nodes, func(n *state.Node) bool {
			return n.Up && slices.Contains(space.Silent, n.Addr)
		}) {
			continue
		}
		stored := space.Stored()
		maps.DeleteFunc(stored, func(_ string, bytes uint64) bool { return bytes == 0 })
		if _, err := s.cfg.Propose(ctx, &state.Command{RecordSpace: &state.RecordSpace{Bytes: stored}}); err != nil {
			s.cfg.Log.Debug("record the space in use", "err", err)
		}
	}
}
