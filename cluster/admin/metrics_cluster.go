package admin

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/monitor"
)

var (
	descNodes   = prometheus.NewDesc("sheepdog_nodes", "Nodes of the cluster by state, as this node knows.", []string{"state"}, nil)
	descLed     = prometheus.NewDesc("sheepdog_raft_has_leader", "1 while this node knows a raft leader. Without one, the cluster map cannot change and leases expire.", nil, nil)
	descIs      = prometheus.NewDesc("sheepdog_condition", "1 for the condition that the cluster is in, as this node sees it; docs/reference/findings.md lists them.", []string{"condition"}, nil)
	descDeleted = prometheus.NewDesc("sheepdog_deleted", "Deleted VDIs and snapshots that still use space: freeing, their data is being freed; read, clients still read them.", []string{"state"}, nil)
	descRescues = prometheus.NewDesc("sheepdog_rescues", "How often the cluster has continued from its survivors after losing its quorum.", nil, nil)
	descSeconds = prometheus.NewDesc("sheepdog_recovery_seconds", "Seconds until all nodes are up to date, at the current rate; -1: unknown.", nil, nil)
)

// clusterCollector says what is down and how long it will still take: what an alarm asks for. It
// reads the node at scrape time.
type clusterCollector struct {
	node    LocalNode
	monitor *monitor.Monitor
}

func (c clusterCollector) Describe(ch chan<- *prometheus.Desc) {
	ch <- descNodes
	ch <- descLed
	ch <- descIs
	ch <- descDeleted
	ch <- descRescues
	ch <- descSeconds
}

func (c clusterCollector) Collect(ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	m := c.node.Map()
	count := map[string]int{"up": 0, "down": 0, "out": 0, "draining": 0}
	for _, n := range m.Nodes {
		if !n.Removed {
			count[monitor.NodeState(n)]++
		}
	}
	for state, n := range count {
		gauge(descNodes, float64(n), state)
	}
	gauge(descRescues, float64(len(m.Rescues)))
	gauge(descLed, number(c.node.Leader() != ""))
	if d := c.monitor.Condition(); d != nil {
		for _, is := range manage.Conditions {
			gauge(descIs, number(is == d.Is), string(is))
		}
	}
	gauge(descDeleted, float64(m.Freeing()), "freeing")
	gauge(descDeleted, float64(len(monitor.ReadStill(m))), "read")
	p := monitor.Sum(c.monitor.Progress(m))
	if p.Nodes == 0 {
		p.Seconds = 0
	}
	gauge(descSeconds, float64(p.Seconds))
}
