package admin

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

var (
	descShardsMissing = prometheus.NewDesc("sheepdog_shards_missing",
		"Shards that holders in service lack or that are corrupt, in the groups that this node is primary of.", nil, nil)
	descStripesBad = prometheus.NewDesc("sheepdog_stripes_undecodable",
		"Stripes with too few shards, in the groups that this node is primary of: waiting for holders, or lost by a forced recovery or to corruption.", []string{"state"}, nil)
)

func shardMetrics(self *manage.Self, gauge func(*prometheus.Desc, float64, ...string)) {
	sum := manage.SumShards(self.Shards)
	gauge(descShardsMissing, float64(sum.Missing))
	gauge(descStripesBad, float64(sum.Unreadable), "waiting")
	gauge(descStripesBad, float64(sum.Lost), "lost")
}

// refuseLostDrive refuses to give up a drive that cannot be read while data waits that may be on
// it. The node itself checks the rest.
func (s *Server) refuseLostDrive(ctx context.Context, name string) error {
	self, m := s.monitor.ThisNode(), s.node.Map()
	d := cmp.Or(self.Drive(filepath.Clean(name)), self.Drive(name))
	if d == nil || d.Fault == "" && d.State != "missing" || !manage.HasCodes(m) {
		return nil
	}
	verdict := health.Try(manage.FactsOf(m, s.monitor.Nodes(ctx), time.Now()), health.Op{Kind: health.RemoveDrive, Subject: health.OfDrive(self.ID, d.Path)})
	if no, ok := errors.AsType[*health.Refusal](verdict.Refusal); ok && (!no.Unknown || d.State == "missing") {
		return manage.Refuse(syscall.EBUSY, "", "remove drive %s: %s", d.Path, no.Text)
	}
	return nil
}
