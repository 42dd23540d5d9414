package admin

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

var (
	descShardsMissing = prometheus.NewDesc("sheepdog_shards_missing",
		"Shards that holders in service lack or that are corrupt, in the groups that this node is primary of.", nil, nil)
	descStripesBad = prometheus.NewDesc("sheepdog_stripes_undecodable",
		"Stripes with too few shards, in the groups that this node is primary of: waiting for holders, or lost by a forced recovery or to corruption.", []string{"state"}, nil)
)

func shardMetrics(self *Self, gauge func(*prometheus.Desc, float64, ...string)) {
	sum := manage.SumShards(self.Shards)
	gauge(descShardsMissing, float64(sum.Missing))
	gauge(descStripesBad, float64(sum.Unreadable), "waiting")
	gauge(descStripesBad, float64(sum.Lost), "lost")
}

// shards sums up what the primaries report.
func (f *facts) shards() manage.ShardStatus { return manage.SumShards(manage.ShardGroupsOf(f.nodes)) }

// undecodable is the diagnosis for stripes of which holders in service have lost too many shards.
func (f *facts) undecodable() diagnosis {
	d := diagnosis{DataAway, "degraded: reads of " + units.Count(f.shards().Unreadable, "stripe", "stripes") + " wait, too few of their shards are left" + f.downNodes(), f.bringBack()}
	if d.next == "" {
		d.next = "bring back the drives that failed"
	}
	if i := slices.IndexFunc(f.nodes, needsWholeShards); i >= 0 {
		d.next = fmt.Sprintf("upgrade %s, whose release cannot read around bad sectors in several shards; if reads still wait, %s", f.nodes[i].Addr(), d.next)
	}
	d.next += orForce
	return d
}

// needsWholeShards reports whether n has given up on stripes that a primary of level 4 may read
// block by block (E7).
func needsWholeShards(n Node) bool {
	return n.Self != nil && n.Self.Level < 4 && manage.SumShards(n.Self.Shards).Unreadable > 0
}

// lostStripes is the diagnosis of a cluster that runs, but cannot read some encoded blocks.
func (f *facts) lostStripes() diagnosis {
	sum := f.shards()
	d := diagnosis{Running, "running, but " + units.Count(sum.Lost, "stripe has", "stripes have") + " lost blocks, whose reads fail",
		"`sheep cluster check` names them; restore or overwrite them, and run it again"}
	if f.health.Moving > 0 {
		d.Condition = Moving
		d.text += fmt.Sprintf("; %d of %d groups are being moved", f.health.Moving, f.health.Groups)
	}
	if sum.Unmovable > 0 {
		d.text += "; the move of shards waits for those blocks"
		d.next += orForce
	}
	return d
}

// addShards adds the primaries' reports to a status. The map alone would promise too much.
func addShards(st *Status, sum manage.ShardStatus) {
	if sum == (manage.ShardStatus{}) {
		return
	}
	st.Shards = &sum
	if st.Survives == nil || !st.Survives.Node {
		return
	}
	const until = ", until the missing shards are rebuilt"
	survives := *st.Survives
	if text, zoned := strings.CutSuffix(survives.Text, ", any zone"); zoned && sum.Missing > 0 {
		survives.Zone, survives.Text = false, text+"; not every zone"+until
	}
	if sum.NoSpare+sum.Unreadable > 0 {
		survives = manage.Survival{Text: "not every drive or node" + until}
	} else if sum.Lost > 0 {
		survives.Text += "; this excludes the blocks that are lost already"
	}
	st.Survives = &survives
}

// refuseLostShards refuses to give up a missing drive while stripes wait for shards that this node
// lacks. They may be on that drive, and a removed drive cannot come back.
func (s *Server) refuseLostShards(ctx context.Context, drive string) error {
	missing := func(d Disk) bool { return (d.Path == filepath.Clean(drive) || d.ID == drive) && d.State == "missing" }
	disks := s.node.Self().Disks
	at := slices.IndexFunc(disks, missing)
	if !manage.HasCodes(s.node.Map()) || at < 0 {
		return nil
	}
	m, reports := s.node.Map(), map[state.GroupID]manage.ShardGroup{}
	nodes := s.allNodes(ctx)
	for _, r := range manage.ShardGroupsOf(nodes) {
		reports[r.Group] = r
	}
	serves := map[state.Member]bool{}
	for _, n := range nodes {
		serves[state.Member{Node: n.ID, Inc: n.Incarnation}] = n.Self != nil && n.Self.Lease
	}
	for _, g := range m.Groups {
		switch r := reports[g.ID]; {
		case !slices.Contains(g.Holders, s.node.ID()):
		case r.Unreadable > 0 && slices.Contains(r.Lacking, s.node.ID()):
			return manage.Refuse(syscall.EBUSY, "", "remove drive %s: some encoded data cannot be read without its shards: mount it"+orForce, disks[at].Path)
		case r.Pending || !serves[g.Primary]:
			return manage.Refuse(syscall.EBUSY, "", "remove drive %s: it is not known yet whether encoded data needs its shards: "+
				"try again when `sheep cluster info` shows no waiting groups", disks[at].Path)
		}
	}
	return nil
}
