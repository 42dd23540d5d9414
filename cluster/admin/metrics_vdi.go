package admin

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sheepdog-go/sheepdog/cluster/admin/traffic"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

var (
	descVDILatency   = prometheus.NewDesc("sheepdog_vdi_request_duration_seconds", "Time from the arrival of a request to a VDI until its reply.", []string{"vdi", "op"}, nil)
	descVDIBytes     = prometheus.NewDesc("sheepdog_vdi_request_bytes_total", "Bytes of a VDI that were read, written or discarded.", []string{"vdi", "op"}, nil)
	descVDIErrors    = prometheus.NewDesc("sheepdog_vdi_request_errors_total", "Requests to a VDI that failed.", []string{"vdi", "op"}, nil)
	descVDIUsed      = prometheus.NewDesc("sheepdog_vdi_used_bytes", "Data of a VDI and its snapshots in the groups that this node is primary of. The sum over all nodes is one copy.", []string{"vdi"}, nil)
	descVDISize      = prometheus.NewDesc("sheepdog_vdi_size_bytes", "Size of a VDI. Only the leader reports it.", []string{"vdi"}, nil)
	descVDISnapshots = prometheus.NewDesc("sheepdog_vdi_snapshots", "Snapshots of a VDI. Only the leader reports them.", []string{"vdi"}, nil)
	descVDISnapshot  = prometheus.NewDesc("sheepdog_vdi_last_snapshot_timestamp_seconds", "Time of a VDI's newest snapshot, if it has one. Only the leader reports it.", []string{"vdi"}, nil)
	descVDIBackup    = prometheus.NewDesc("sheepdog_vdi_last_backup_timestamp_seconds", "Time of a VDI's last good backup, or 0 if it has none. Only the leader reports it.", []string{"vdi"}, nil)
	descVDIPending   = prometheus.NewDesc("sheepdog_vdi_pending_bytes", "Data that a VDI still lacks from the source of its restore or import. Only the leader reports it.", []string{"vdi"}, nil)
	descVDIQuiesced  = prometheus.NewDesc("sheepdog_vdi_quiesced_snapshots", "Snapshots of a VDI for which its guest was frozen. Only the leader reports them.", []string{"vdi", "guest"}, nil)
)

// vdiCollector has the metrics of each VDI. All of them can be summed over the nodes.
type vdiCollector struct {
	node    LocalNode
	traffic *traffic.Table
}

func (c vdiCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descVDILatency, descVDIBytes, descVDIErrors, descVDIUsed, descVDISize, descVDISnapshots, descVDISnapshot, descVDIBackup, descVDIPending, descVDIQuiesced} {
		ch <- d
	}
}

func (c vdiCollector) Collect(ch chan<- prometheus.Metric) {
	for name, counts := range c.traffic.Counts(c.node.Map) {
		for op := range counts {
			collectCount(ch, &counts[op], name, traffic.Op(op).String())
		}
	}
	m, used := c.node.Map(), map[string]uint64{}
	for vid, bytes := range c.node.Usage() {
		if v := m.VDI(vid); v != nil && v.State != state.Deleted {
			used[v.Name] += bytes
		}
	}
	for name, bytes := range used {
		ch <- prometheus.MustNewConstMetric(descVDIUsed, prometheus.GaugeValue, float64(bytes), name)
	}
	if !c.node.Self().Leader {
		return
	}
	for _, v := range m.VDIs {
		if v.State <= state.Closing {
			ch <- prometheus.MustNewConstMetric(descVDISize, prometheus.GaugeValue, float64(v.Size), v.Name)
			snaps := m.Snapshots(v.Name)
			ch <- prometheus.MustNewConstMetric(descVDISnapshots, prometheus.GaugeValue, float64(len(snaps)), v.Name)
			if len(snaps) > 0 {
				ch <- prometheus.MustNewConstMetric(descVDISnapshot, prometheus.GaugeValue, float64(snaps[len(snaps)-1].Frozen.Unix()), v.Name)
			}
			collectPending(ch, m.FillsUnder(v), v.Name)
		}
		if guest := v.Settings[state.GuestSetting]; guest != "" {
			quiesced := slices.DeleteFunc(m.Snapshots(v.Name), func(s *state.VDI) bool { return !s.Quiesced })
			ch <- prometheus.MustNewConstMetric(descVDIQuiesced, prometheus.GaugeValue, float64(len(quiesced)), v.Name, guest)
		}
		if v.ExpectsBackup() {
			ch <- prometheus.MustNewConstMetric(descVDIBackup, prometheus.GaugeValue, float64(max(0, v.LastBackup.Unix())), v.Name)
		}
	}
}

func collectPending(ch chan<- prometheus.Metric, fills []*state.VDI, name string) {
	objects := uint64(0)
	for _, f := range fills {
		objects += f.Fill.Pending.Count()
	}
	if objects > 0 {
		ch <- prometheus.MustNewConstMetric(descVDIPending, prometheus.GaugeValue, float64(objects<<22), name)
	}
}

func collectCount(ch chan<- prometheus.Metric, n *traffic.Count, labels ...string) {
	buckets, below := make(map[float64]uint64, len(traffic.Bounds)), uint64(0)
	for i, bound := range traffic.Bounds {
		below += n.Buckets[i]
		buckets[bound.Seconds()] = below
	}
	ch <- prometheus.MustNewConstHistogram(descVDILatency, n.Requests(), float64(n.Micros)/1e6, buckets, labels...)
	ch <- prometheus.MustNewConstMetric(descVDIBytes, prometheus.CounterValue, float64(n.Bytes), labels...)
	ch <- prometheus.MustNewConstMetric(descVDIErrors, prometheus.CounterValue, float64(n.Errors), labels...)
}
