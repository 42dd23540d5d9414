package collect

import (
	"maps"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/retain"
	"github.com/sheepdog-go/sheepdog/cluster/stall"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Minutely snapshots give way to guests after the trash (W4). A node whose drive is short of space
// has the pools on it take no more of them, and purges some if that helps (victims.go).

const (
	// roomSettles is how long all drives must have had room before minutely snapshots continue.
	roomSettles = 15 * time.Second
	// purgeMax bounds the snapshots in one command. The next round continues.
	purgeMax = 4096
)

// shortSpell is a time in which some drive of the node was short of space.
type shortSpell struct {
	first, last time.Time
	estimated   time.Time     // no gain is estimated before
	counting    time.Duration // of the present estimate
}

// yieldHistory keeps the node's entry in Map.ShortNodes true, and purges minutely snapshots.
func (c *collector) yieldHistory(m *state.Map) {
	if !m.Formatted() || time.Now().Before(c.short.estimated) {
		return
	}
	var drives []replica.Drive
	if slices.ContainsFunc(c.rt.Stores(), func(s *objstore.Store) bool { return shortage(s.Space()) != 0 }) {
		drives = c.rt.Drives()
	}
	now := time.Now()
	short := slices.DeleteFunc(slices.Clone(drives), func(d replica.Drive) bool { return shortage(d.Store.Space()) == 0 })
	if settled := now.Sub(c.short.last) >= roomSettles; len(short) == 0 && !settled {
		return
	} else if settled {
		c.short.first = now
	}
	report, pools := &state.YieldHistory{Node: c.rt.Self().Node}, map[uint16]bool{}
	if len(short) > 0 && slices.ContainsFunc(m.VDIs, hasMinutely) {
		for _, drive := range short {
			report.Snapshots = append(report.Snapshots, c.chooseHistory(drive, drives, pools)...)
		}
		report.Snapshots = report.Snapshots[:min(len(report.Snapshots), purgeMax)]
		c.short.last, c.short.estimated = time.Now(), time.Now().Add(estimateRest*c.short.counting)
		report.Pools, c.short.counting = slices.Sorted(maps.Keys(pools)), 0
	}
	var reported []uint16
	for _, s := range m.ShortNodes {
		if s.Node == report.Node {
			reported = s.Pools
		}
	}
	if len(report.Snapshots) == 0 && slices.Equal(reported, report.Pools) || !c.rt.Board.Ready(purgeTask) {
		return
	}
	_, _, err := c.rt.Propose(&state.Command{YieldHistory: report}, proposeTimeout)
	if c.rt.Board.Done(purgeTask, stall.For(health.ForTurn, err)); err == nil && len(report.Snapshots) > 0 {
		c.rt.Log.Warn("a drive is nearly full: purged minutely snapshots early", "snapshots", len(report.Snapshots),
			"next", "add space: see `sheep node disk list`")
	}
}

func hasMinutely(v *state.VDI) bool {
	return v.Minutely || retain.Minutely(v.Settings[state.SnapshotsSetting]) > 0
}

// chooseHistory returns the snapshots that should go for a drive's sake, and adds its pools to a
// set. Like choose, it has a checkpoint return all freed space before it gives anything up.
func (c *collector) chooseHistory(drive replica.Drive, drives []replica.Drive, pools map[uint16]bool) []state.VidGen {
	count := func() *holdings {
		began := time.Now()
		defer func() { c.short.counting += time.Since(began) }()
		return holdingsOf(c.rt.Map(), drive, drives)
	}
	h := count()
	maps.Copy(pools, h.pools)
	early := c.rt.HasCodes() && time.Since(c.short.first) < replica.GainLag // as in tooEarly
	if early || len(h.historyToPurge(drive.Store.Space())) == 0 {
		return nil
	}
	if h = count(); drive.Store.Checkpoint() != nil {
		return nil
	}
	return h.historyToPurge(drive.Store.Space())
}
