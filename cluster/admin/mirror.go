package admin

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"math"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/audit"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/monitor"
)

func (s *Server) mirrorRoutes() []route {
	type m = *manage.Manager
	const operator = access.Operator
	reported := operation(s, "POST /v1/mirrors/{set}/report", "reportMirror", access.Client, "For sheep mirror run: report the outcome of a round",
		func(_ m, ctx context.Context, r manage.MirrorReport) (manage.Done, error) {
			if err := s.mayMirror(ctx, r.Set); err != nil {
				return manage.Done{}, err
			}
			return manage.Done{OK: true}, s.noteMirror(ctx, r)
		})
	reported.harmless = true
	return []route{
		{pattern: "GET /v1/mirrors", id: "listMirrors", need: access.Client, strict: true, answer: report(local{s}.Mirrors), out: manage.Mirrors{},
			summary: "List the mirror sets with their roles and their lag"},
		operation(s, "GET /v1/mirrors/{set}", "getMirror", access.Reader, "Show one mirror set", m.GetMirror),
		operation(s, "POST /v1/mirrors/{set}/demote", "demoteMirror", operator, "Make a set read-only, and offer it to the other site", m.DemoteMirror, asks),
		operation(s, "POST /v1/mirrors/{set}/promote", "promoteMirror", operator, "Make this cluster the primary site of a set", m.PromoteMirror, long),
		operation(s, "POST /v1/mirrors/{set}/yield", "yieldMirror", operator, "Become the standby of a diverged set; its writes stay as snapshots", m.YieldMirror, asks, long),
		operation(s, "POST /v1/mirrors/{set}/unpair", "unpairMirror", operator, "Forget the standby of a set, so that another cluster can replace it", m.UnpairMirror, asks),
		operation(s, "DELETE /v1/mirrors/{set}", "endMirror", operator, "End a mirror set at this site, and keep its VDIs", m.EndMirror, asks),
		operation(s, "GET /v1/mirrors/{set}/history", "getMirrorHistory", access.Reader, "List the moments that this site keeps of a set", m.GetMirrorHistory),
		operation(s, "POST /v1/mirrors/{set}/keep", "keepMirror", operator, "Set this site's rule for the history of a set", m.KeepMirror, asks),
		reported,
	}
}

// mayMirror refuses a caller that may not act as the other site of a set.
func (s *Server) mayMirror(ctx context.Context, set string) error {
	v := below(ctx, access.Operator)
	if v == nil || v.rights.User.Mirrors(set) {
		return nil
	}
	err := &access.Denial{Why: fmt.Sprintf("%s may not mirror the set %.80s: an operator can allow it with `sheep access grant`", v.rights.User.Name, set)}
	v.recorded = true
	s.gate.Record(v.caller, audit.Entry{Action: v.action, Detail: fmt.Sprintf("%.80s", set)}, err)
	return err
}

// Mirrors lists the sets that the caller may see.
func (l local) Mirrors(ctx context.Context) (manage.Mirrors, error) {
	now := time.Now()
	m, err := l.s.newest(ctx)
	if err != nil {
		return manage.Mirrors{}, err
	}
	all := manage.Mirrors{Cluster: m.Site(), Now: now, Level: m.Level(), Sets: []manage.MirrorStatus{}}
	for _, st := range l.s.monitor.Mirrors(m) {
		if v := below(ctx, access.Reader); v == nil || v.rights.User.Mirrors(st.Name) {
			all.Sets = append(all.Sets, st)
		}
	}
	return all, nil
}

// mirrorPassWait bounds the wait for a node that a report is passed on to.
const mirrorPassWait = time.Second

// noteMirror records a report, and passes it on. A node that misses it shows a larger lag.
func (s *Server) noteMirror(ctx context.Context, r manage.MirrorReport) error {
	if r.Since > s.node.Map().Index { // the role has just changed
		wait, cancel := context.WithTimeout(ctx, mirrorPassWait)
		defer cancel()
		s.node.Wait(wait, r.Since)
	}
	m := s.node.Map()
	if m.MirrorSet(r.Set) == nil {
		return manage.Refuse(fs.ErrNotExist, manage.UnknownMirror, "this cluster has no mirror set %.80q", r.Set)
	}
	if v := below(ctx, access.Operator); v != nil && (r.Site == "" || r.Site == m.Site()) {
		r.Site = "user " + v.rights.User.Name // it must not speak for this site's own service
	}
	s.monitor.NoteMirror(m, r)
	if r.Self {
		return nil
	}
	r.Self = true
	monitor.Each(monitor.NodesOf(m), func(_ int, n *manage.Node) {
		if n.UUID != s.node.UUID() && m.Node(n.ID).Up {
			ctx, cancel := context.WithTimeout(ctx, mirrorPassWait)
			defer cancel()
			s.peer(n.Addr()).ReportMirror(ctx, r)
		}
	})
	return nil
}

var (
	descMirror         = prometheus.NewDesc("sheepdog_mirror_info", "Always 1; the labels have the set's role at this site and its condition.", []string{"set", "role", "condition"}, nil)
	descMirrorLag      = prometheus.NewDesc("sheepdog_mirror_lag_seconds", "Time since the standby was last known to be equal; +Inf: unknown.", []string{"set"}, nil)
	descMirrorLimit    = prometheus.NewDesc("sheepdog_mirror_lag_limit_seconds", "The lag above which the set is lagging: 5 minutes and two intervals of its service.", []string{"set"}, nil)
	descMirrorDiverged = prometheus.NewDesc("sheepdog_mirror_diverged", "1 while both sites have writes of their own, and nothing is copied.", []string{"set"}, nil)
	descMirrorMoments  = prometheus.NewDesc("sheepdog_mirror_history_moments", "Moments in this site's history of the set.", []string{"set"}, nil)
	descMirrorVerified = prometheus.NewDesc("sheepdog_mirror_verified_timestamp_seconds", "When this site last compared all VDIs of the set with the other one; 0: never.", []string{"set"}, nil)
)

type mirrorCollector struct{ s *Server }

func (mirrorCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descMirror, descMirrorLag, descMirrorLimit, descMirrorDiverged, descMirrorMoments, descMirrorVerified} {
		ch <- d
	}
}

func (c mirrorCollector) Collect(ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	for _, st := range c.s.monitor.Mirrors(c.s.node.Map()) {
		gauge(descMirror, 1, st.Name, string(st.Role), string(st.Condition))
		gauge(descMirrorLag, *cmp.Or(st.Lag, new(math.Inf(1))), st.Name)
		gauge(descMirrorLimit, st.LagLimit, st.Name)
		gauge(descMirrorDiverged, number(st.Diverged), st.Name)
		gauge(descMirrorMoments, float64(st.Moments), st.Name)
		gauge(descMirrorVerified, float64(max(0, st.Verified.Unix())), st.Name)
	}
}
