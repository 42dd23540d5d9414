package admin

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/monitor"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

var (
	poolLabels = []string{"pool", "copies", "class", "code", "compress"}

	descPoolAvailable   = prometheus.NewDesc("sheepdog_pool_available_bytes", "What can still be written to the pool's VDIs before a drive is full. Voters report it.", poolLabels, nil)
	descPoolUsed        = prometheus.NewDesc("sheepdog_pool_used_bytes", "Data of the pool's VDIs, snapshots and trash, counted once.", poolLabels, nil)
	descPoolStored      = prometheus.NewDesc("sheepdog_pool_stored_bytes", "What the pool's data takes on all drives: with copies and parity, after compression.", poolLabels, nil)
	descPoolProvisioned = prometheus.NewDesc("sheepdog_pool_provisioned_bytes", "Sum of the sizes of the pool's VDIs.", poolLabels, nil)
	descPoolFull        = prometheus.NewDesc("sheepdog_pool_full_in_seconds", "Time until the pool is full, at the growth of the last days. Absent without growth.", poolLabels, nil)
	descPoolLimit       = prometheus.NewDesc("sheepdog_pool_limit_info", "Always 1; the labels name the drive, and possibly the zone, that will be full first.", []string{"pool", "zone", "node", "disk"}, nil)
	descRebuildMissing  = prometheus.NewDesc("sheepdog_rebuild_missing_bytes", "Space that the other nodes would lack for rebuilding the largest one.", nil, nil)
	descRebuildPossible = prometheus.NewDesc("sheepdog_rebuild_possible", "1 if other nodes could take over all copies of the largest one.", nil, nil)
	descSurvives        = prometheus.NewDesc("sheepdog_survives", "1 if guests would continue after the loss of any one drive, node or zone.", []string{"loss"}, nil)
	descFinding         = prometheus.NewDesc("sheepdog_finding", "1 for each finding of the cluster; docs/reference/findings.md lists the codes.", []string{"code", "severity", "subject", "subject_name"}, nil)
	descAcknowledged    = prometheus.NewDesc("sheepdog_finding_acknowledged", "1 for each finding that is acknowledged. The label own is true if it is about this node or one of its drives.", []string{"code", "severity", "subject", "subject_name", "own"}, nil)
	descDriveSlow       = prometheus.NewDesc("sheepdog_disk_slow", "1 while the drive is much slower than its peers, or keeps failing reads.", []string{"disk"}, nil)
	descDriveLatency    = prometheus.NewDesc("sheepdog_disk_latency_seconds", "Recent duration of one sync or read of the drive.", []string{"disk", "call"}, nil)
	descPeerLatency     = prometheus.NewDesc("sheepdog_disk_peer_latency_seconds", "Median latency of the peers of a slow drive.", []string{"disk", "call"}, nil)
)

// outlookCollector reports findings, usable space, survival and slow drives.
type outlookCollector struct{ s *Server }

func (outlookCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descPoolAvailable, descPoolUsed, descPoolStored, descPoolProvisioned, descPoolFull, descPoolLimit,
		descRebuildMissing, descRebuildPossible, descSurvives, descFinding, descAcknowledged, descDriveSlow, descDriveLatency, descPeerLatency} {
		ch <- d
	}
}

// gauges sends gauges to a scrape.
type gauges chan<- prometheus.Metric

func (ch gauges) set(d *prometheus.Desc, v float64, labels ...string) {
	ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
}

func (c outlookCollector) Collect(ch chan<- prometheus.Metric) {
	m, self, g := c.s.node.Map(), c.s.monitor.Self(), gauges(ch)
	g.drives(&self)
	if a := c.s.monitor.Latest(); a != nil {
		g.assessment(a, c.s.node.ID())
	}
	if !m.Formatted() || !self.Lease {
		return
	}
	if self.Voter { // it asks all nodes, so not every node of a large cluster may do it
		g.space(c.s.monitor.Space(c.s.sampling, m))
	}
}

func (g gauges) assessment(a *monitor.Assessment, self state.NodeID) {
	sent := map[[4]string]bool{} // a repeated series would fail the whole scrape
	for _, f := range a.Findings {
		if labels := [4]string{string(f.Code), string(f.Severity), f.Subject.Label(), f.Label()}; !sent[labels] {
			sent[labels] = true
			g.set(descFinding, 1, labels[:]...)
			if f.Acknowledged != nil {
				g.set(descAcknowledged, 1, append(labels[:], strconv.FormatBool(f.Subject.IsOn(self)))...)
			}
		}
	}
	if s := a.Survives; s != nil {
		g.set(descSurvives, number(s.Drive), "drive")
		g.set(descSurvives, number(s.Node), "node")
		g.set(descSurvives, number(s.Zone), "zone")
	}
}

func (g gauges) space(s manage.Space) {
	for _, p := range s.Pools {
		labels := []string{strconv.Itoa(int(p.Pool)), strconv.Itoa(p.Copies), p.Class, p.Code, ""}
		if p.Compress { // Prometheus takes an empty label for none
			labels[len(labels)-1] = "true"
		}
		g.set(descPoolStored, float64(p.Stored), labels...)
		g.set(descPoolAvailable, float64(p.Available), labels...)
		g.set(descPoolUsed, float64(p.Used), labels...)
		g.set(descPoolProvisioned, float64(p.Provisioned), labels...)
		g.set(descPoolLimit, 1, labels[0], p.Limit.Zone, p.Limit.Node, p.Limit.Drive)
		if p.Forecast != nil {
			g.set(descPoolFull, p.Forecast.DaysLeft*(24*time.Hour).Seconds(), labels...)
		}
	}
	if r := s.Rebuild; r != nil {
		g.set(descRebuildMissing, float64(r.Missing))
		g.set(descRebuildPossible, number(r.Possible))
	}
}

func (g gauges) drives(self *manage.Self) {
	for _, d := range self.Disks {
		slow := false
		for _, s := range self.SlowDrives {
			if slow = slow || s.Path == d.Path; s.Path == d.Path && s.Call != "" {
				g.set(descPeerLatency, s.Peers.Seconds(), d.Path, s.Call)
			}
		}
		g.set(descDriveSlow, number(slow), d.Path)
		for call, latency := range map[string]time.Duration{"sync": d.Latency.Sync, "read": d.Latency.Read} {
			if latency > 0 {
				g.set(descDriveLatency, latency.Seconds(), d.Path, call)
			}
		}
	}
}
