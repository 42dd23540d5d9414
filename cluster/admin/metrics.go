package admin

import (
	"log/slog"
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/monitor"
)

// collector reads the node at scrape time: nothing is counted twice, and nothing on the data path
// knows Prometheus.
type collector struct{ node LocalNode }

var (
	descNode      = prometheus.NewDesc("sheepdog_node_info", "Always 1; the labels identify this node.", []string{"node", "node_name", "version"}, nil)
	descLease     = prometheus.NewDesc("sheepdog_lease", "1 while this node holds its lease and may serve.", nil, nil)
	descLeader    = prometheus.NewDesc("sheepdog_raft_leader", "1 while this node is the raft leader.", nil, nil)
	descIndex     = prometheus.NewDesc("sheepdog_raft_applied_index", "Raft index that this node has applied.", nil, nil)
	descEpoch     = prometheus.NewDesc("sheepdog_epoch", "Epoch of the cluster map.", nil, nil)
	descGroups    = prometheus.NewDesc("sheepdog_groups", "Placement groups of the cluster by health.", []string{"state"}, nil)
	descRoles     = prometheus.NewDesc("sheepdog_node_groups", "Placement groups by this node's role in them.", []string{"role"}, nil)
	descSpace     = prometheus.NewDesc("sheepdog_disk_bytes", "Space of a drive.", []string{"disk", "kind"}, nil)
	descSize      = prometheus.NewDesc("sheepdog_disk_size_bytes", "Size of a drive's file system. Drives of a node on one file system get equal shares.", []string{"disk"}, nil)
	descAvail     = prometheus.NewDesc("sheepdog_disk_available_bytes", "Available space on a drive, shared like its size.", []string{"disk"}, nil)
	descScrubEnd  = prometheus.NewDesc("sheepdog_scrub_last_completion_timestamp_seconds", "When the scrub last finished a pass over the drive.", []string{"disk"}, nil)
	descVoter     = prometheus.NewDesc("sheepdog_raft_voter", "1 while this node is a raft voter.", nil, nil)
	descVoters    = prometheus.NewDesc("sheepdog_raft_voters", "Raft voters known to this node. A majority of them must be running.", nil, nil)
	descFailed    = prometheus.NewDesc("sheepdog_disk_failed", "1 if the drive has failed or is missing.", []string{"disk"}, nil)
	descFull      = prometheus.NewDesc("sheepdog_disk_full", "1 if the drive is full and writes get ENOSPC.", []string{"disk"}, nil)
	descNear      = prometheus.NewDesc("sheepdog_disk_near_full", "1 if the drive is full or will be soon.", []string{"disk"}, nil)
	descInodes    = prometheus.NewDesc("sheepdog_disk_inodes_free", "Free inodes on the drive's file system, if it has a limit.", []string{"disk"}, nil)
	descOnDisk    = prometheus.NewDesc("sheepdog_disk_groups", "Placement groups that have a copy on the drive.", []string{"disk"}, nil)
	descScrubbed  = prometheus.NewDesc("sheepdog_scrub_blocks_total", "Blocks that the scrub has read since the start.", []string{"disk"}, nil)
	descScrubBad  = prometheus.NewDesc("sheepdog_scrub_bad_total", "Bad blocks and tables that the scrub has found since the start.", []string{"disk"}, nil)
	descRounds    = prometheus.NewDesc("sheepdog_scrub_rounds_total", "Complete passes of the scrub since the start.", []string{"disk"}, nil)
	descRot       = prometheus.NewDesc("sheepdog_scrub_results_total", "Outcomes of the scrub on this node: damage repaired or unrepairable, and objects compared with other replicas or found to differ.", []string{"what"}, nil)
	descRecovery  = prometheus.NewDesc("sheepdog_recovery_groups", "Placement groups of resyncing nodes, done and left.", []string{"what"}, nil)
	descRecNodes  = prometheus.NewDesc("sheepdog_recovery_nodes", "Nodes that are resyncing.", nil, nil)
	descCopied    = prometheus.NewDesc("sheepdog_recovery_bytes_total", "Bytes that this node has sent to resyncing nodes.", nil, nil)
	descWaiting   = prometheus.NewDesc("sheepdog_requests_waiting", "Requests that have waited for longer than 10 s, by VDI (label disk) and by cause.", []string{"disk", "for"}, nil)
	descLongest   = prometheus.NewDesc("sheepdog_requests_waiting_seconds", "Age of the oldest waiting request.", []string{"disk", "for"}, nil)
	descNoRoom    = prometheus.NewDesc("sheepdog_no_room", "1 while the node's first directory has no space for raft's log or the node's identity file.", []string{"for"}, nil)
	descFreeing   = prometheus.NewDesc("sheepdog_node_deleted_bytes", "Data of deleted VDIs and snapshots that is not freed yet, counted once, in the groups that this node is primary of.", nil, nil)
	descReadBytes = prometheus.NewDesc("sheepdog_replica_read_bytes_total", "Bytes that clients have read from this node, as a primary or as a nearby secondary.", []string{"role"}, nil)
	descRefused   = prometheus.NewDesc("sheepdog_secondary_reads_refused_total", "Reads that this node, as a nearby secondary, left to their primaries.", nil, nil)
	descCounter   = prometheus.NewDesc("sheepdog_stat", "Internal statistics of the engine, the store and the client, by name; most are counters.", []string{"name"}, nil)
)

func (c collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descClass, descShortage, descShardsMissing, descStripesBad, descNode, descLease, descLeader, descIndex, descEpoch, descGroups, descRoles, descSpace, descFailed, descFull, descNear, descInodes, descOnDisk, descScrubbed, descScrubBad, descRounds, descRot,
		descRecovery, descRecNodes, descCopied, descWaiting, descLongest, descNoRoom, descFreeing, descCounter, descSize, descAvail, descScrubEnd, descVoter, descVoters,
		descMetadata, descMetadataFaults, descReadBytes, descRefused, descPathUp, descPathInUse, descSwitches} {
		ch <- d
	}
}

func (c collector) Collect(ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	m, self := c.node.Map(), c.node.Self()
	gauge(descNode, 1, strconv.FormatUint(uint64(c.node.ID()), 10), self.Name, self.Version)
	gauge(descLease, number(self.Lease))
	gauge(descLeader, number(self.Leader))
	gauge(descVoter, number(self.Voter))
	gauge(descVoters, float64(len(c.node.Voters())))
	gauge(descIndex, float64(m.Index))
	gauge(descEpoch, float64(m.Epoch))
	h := manage.HealthOf(m)
	for _, s := range []struct {
		name  string
		count int
	}{{"full", h.Full}, {"moving", h.Moving}, {"degraded", h.Degraded}, {"stalled", h.Stalled}, {"waiting", h.Waiting}, {"lost", h.Lost}, {"undecodable", h.Undecodable}} {
		gauge(descGroups, float64(s.count), s.name)
	}
	for _, n := range monitor.NodesOf(m) {
		if n.ID == c.node.ID() {
			gauge(descRoles, float64(n.Primaries), "primary")
			gauge(descRoles, float64(n.InSync), "insync")
			gauge(descRoles, float64(n.Target), "target")
		}
	}
	placementMetrics(&self, gauge)
	shardMetrics(&self, gauge)
	for _, d := range self.Disks {
		gauge(descSpace, float64(d.Size), d.Path, "size")
		gauge(descSpace, float64(d.Used), d.Path, "used")
		gauge(descSpace, float64(d.Avail), d.Path, "avail")
		gauge(descSize, float64(d.Size)/float64(max(d.Sharing, 1)), d.Path)
		gauge(descAvail, float64(d.Avail)/float64(max(d.Sharing, 1)), d.Path)
		if !d.Scrub.LastEnd.IsZero() {
			gauge(descScrubEnd, float64(d.Scrub.LastEnd.Unix()), d.Path)
		}
		gauge(descFailed, number(d.Fault != ""), d.Path)
		gauge(descFull, number(d.Full), d.Path)
		gauge(descNear, number(d.Near), d.Path)
		if d.Inodes >= 0 {
			gauge(descInodes, float64(d.Inodes), d.Path)
		}
		gauge(descOnDisk, float64(d.Groups), d.Path)
		for desc, v := range map[*prometheus.Desc]int64{descScrubbed: d.Scrub.Blocks, descScrubBad: d.Scrub.Bad, descRounds: d.Scrub.Rounds} {
			ch <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, float64(v), d.Path)
		}
	}
	for what, v := range map[string]uint64{"repaired": self.Rot.Repaired, "unrepairable": self.Rot.Unrepairable, "compared": self.Rot.Compared, "differ": self.Rot.Differ} {
		ch <- prometheus.MustNewConstMetric(descRot, prometheus.CounterValue, float64(v), what)
	}
	p := monitor.Sum(monitor.Lacking(m))
	gauge(descRecNodes, float64(p.Nodes))
	gauge(descRecovery, float64(p.Total-p.Left), "done")
	gauge(descRecovery, float64(p.Left), "left")
	ch <- prometheus.MustNewConstMetric(descCopied, prometheus.CounterValue, float64(c.node.ResyncBytes()))
	for _, what := range []string{"log", "record"} {
		gauge(descNoRoom, number(self.NoRoom != nil && self.NoRoom.For == what), what)
	}
	collectMetadata(ch, self.Metadata)
	gauge(descFreeing, float64(self.Deleted))
	type what struct{ disk, reason string }
	waiting, longest := map[what]int{}, map[what]int{}
	for _, w := range self.Waits {
		k := what{w.Disk, w.For}
		waiting[k] += w.Reads + w.Writes + w.Flushes
		longest[k] = max(longest[k], w.Seconds)
	}
	for k, n := range waiting {
		gauge(descWaiting, float64(n), k.disk, k.reason)
		gauge(descLongest, float64(longest[k]), k.disk, k.reason)
	}
	for role, name := range map[string]string{"primary": "engine_primary_read_bytes", "secondary": "engine_own_read_bytes"} {
		ch <- prometheus.MustNewConstMetric(descReadBytes, prometheus.CounterValue, float64(self.Counters[name]), role)
	}
	ch <- prometheus.MustNewConstMetric(descRefused, prometheus.CounterValue, float64(self.Counters["engine_own_refused"]))
	collectPaths(ch, self.Networks)
	for name, v := range self.Counters {
		ch <- prometheus.MustNewConstMetric(descCounter, prometheus.UntypedValue, float64(v), name)
	}
}

func number(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// metricsHandler serves the node's metrics and Go's own.
func metricsHandler(s *Server, also []Metrics, log *slog.Logger) http.Handler {
	r := prometheus.NewRegistry()
	r.MustRegister(collector{s.node}, clusterCollector{s.node, s.monitor}, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	r.MustRegister(vdiCollector{s.node, s.traffic}, trashCollector{s.node}, memberCollector{s.node}, checkups{s.doctor}, outlookCollector{s}, footprintCollector{s})
	r.MustRegister(also...)
	if s.connections != nil {
		r.MustRegister(connectionCollector{s.connections})
	}
	r.MustRegister(securityCollector{s}, tenantCollector{s.node}, mirrorCollector{s})
	return promhttp.HandlerFor(r, promhttp.HandlerOpts{ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelWarn), EnableOpenMetrics: true})
}

// Metrics are more of what /metrics tells.
type Metrics = prometheus.Collector

// CertificateExpiry is the metric that says when the certificate runs out that NBD clients are
// shown over TLS, so that an alarm can come before.
func CertificateExpiry(notAfter func() time.Time) Metrics {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "sheepdog_nbd_tls_certificate_expiration_timestamp_seconds",
		Help: "Expiry of the TLS certificate presented to NBD clients, in Unix seconds."}, func() float64 { return float64(notAfter().Unix()) })
}
