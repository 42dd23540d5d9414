package replica

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/load"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// pace is the speed of this node's resyncs and scrubs, between the limits in the cluster's
// settings.
type pace struct {
	load.Pace
	whole atomic.Uint64 // index of a map in which no resync needs this node
}

const (
	paceTicks  = int(load.PaceInterval / tickInterval) // between two looks
	paceSample = 8                                     // one write in so many is measured
)

// resyncSpeed is how many bytes a second this node may copy to others now.
func (e *Engine) resyncSpeed() int64 {
	s := &e.agreed().Settings
	d := state.DefaultSettings()
	if e.cfg.SharesNetwork != nil && e.cfg.SharesNetwork() {
		return min(orDefault(s.RecoveryFloor, d.RecoveryFloor), orDefault(s.RecoverySpeed, d.RecoverySpeed))
	}
	return e.pace.Between(orDefault(s.RecoveryFloor, d.RecoveryFloor), orDefault(s.RecoverySpeed, d.RecoverySpeed))
}

// ScrubSpeed is how many bytes a second each disk of this node may be scrubbed at now: no more than
// the floor while a resync needs the disk.
func (e *Engine) ScrubSpeed() int64 {
	m := e.agreed()
	d := state.DefaultSettings()
	floor, ceiling := orDefault(m.Settings.ScrubFloor, d.ScrubFloor), orDefault(m.Settings.ScrubSpeed, d.ScrubSpeed)
	if e.pace.whole.Load() != m.Index {
		if resyncing(m, e.self().Node) {
			return min(floor, ceiling)
		}
		e.pace.whole.Store(m.Index)
	}
	return e.pace.Between(floor, ceiling)
}

// ScrubPeriod is how often a round of the scrub begins. An operator who raises its speed above the
// default wants results soon: then rounds follow each other.
func (e *Engine) ScrubPeriod() time.Duration {
	if e.agreed().Settings.ScrubSpeed > state.DefaultSettings().ScrubSpeed {
		return 0
	}
	return e.cfg.ScrubPeriod
}

// resyncing says that a node, or another one with a copy of the same group, can be brought up to
// date now.
func resyncing(m *state.Map, node state.NodeID) bool {
	for _, sg := range m.Groups {
		if !isTarget(sg.Target, node) {
			continue
		}
		for _, t := range sg.Target {
			if n := m.Node(t); n != nil && n.Up && !isMember(sg.InSync, state.Member{Node: t, Inc: n.Inc}) {
				return true
			}
		}
	}
	return false
}

func orDefault(v, d int64) int64 {
	if v <= 0 {
		return d
	}
	return v
}

// lookAtPace is the ticker's.
func (e *Engine) lookAtPace() {
	e.pace.Look(e.now(), float64(orDefault(e.agreed().Settings.RecoveryFloor, state.DefaultSettings().RecoveryFloor)))
	e.Stats.ResyncAllowed.Store(e.resyncSpeed())
}

// payCopy waits until n bytes more may be copied at the node's pace.
func (e *Engine) payCopy(ctx context.Context, n int) error {
	for {
		delay := e.pace.Take(time.Now(), float64(e.resyncSpeed()), n)
		if delay == 0 {
			e.Stats.BackgroundBytes.Add(int64(n))
			e.due.ticker.Rouse()
			return nil
		}
		if err := wait.Sleep(ctx, delay); err != nil {
			return err
		}
	}
}
