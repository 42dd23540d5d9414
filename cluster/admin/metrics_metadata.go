package admin

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

var (
	descMetadata = prometheus.NewDesc("sheepdog_metadata_problem",
		"1 while the node fetches raft's log, has damaged metadata that it cannot repair, or has another cluster map than other nodes.",
		[]string{"problem"}, nil)
	descMetadataFaults = prometheus.NewDesc("sheepdog_metadata_faults_total",
		"How often a metadata file of the node was damaged, or its cluster map was not the majority's. It survives restarts.",
		[]string{"what"}, nil)
)

func collectMetadata(ch chan<- prometheus.Metric, m *manage.Metadata) {
	if m == nil {
		m = &manage.Metadata{}
	}
	for problem, is := range map[string]bool{"fetching": m.Fetching != "", "damaged": m.Damage != "", "map-differs": len(m.Different) > 0} {
		ch <- prometheus.MustNewConstMetric(descMetadata, prometheus.GaugeValue, number(is), problem)
	}
	ch <- prometheus.MustNewConstMetric(descMetadataFaults, prometheus.CounterValue, float64(m.FileFaults), "file")
	ch <- prometheus.MustNewConstMetric(descMetadataFaults, prometheus.CounterValue, float64(m.MapFaults), "map")
}
