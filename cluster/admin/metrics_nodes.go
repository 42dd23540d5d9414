package admin

import (
	"fmt"

	"github.com/prometheus/client_golang/prometheus"
)

var (
	memberLabels = []string{"node", "node_name", "address"}
	descMemberUp = prometheus.NewDesc("sheepdog_member_up",
		"For each node of the cluster, 1 while it is in service, as this node knows.", memberLabels, nil)
	descMemberMaintenance = prometheus.NewDesc("sheepdog_member_maintenance",
		"For each node of the cluster, 1 while it is in maintenance, as this node knows.", memberLabels, nil)
)

// memberCollector describes all nodes, so that one that is down still has a name.
type memberCollector struct{ node LocalNode }

func (c memberCollector) Describe(ch chan<- *prometheus.Desc) {
	ch <- descMemberUp
	ch <- descMemberMaintenance
}

func (c memberCollector) Collect(ch chan<- prometheus.Metric) {
	for _, n := range c.node.Map().Nodes {
		if !n.Removed {
			labels := []string{fmt.Sprint(n.ID), n.Name, n.Addr}
			ch <- prometheus.MustNewConstMetric(descMemberUp, prometheus.GaugeValue, number(n.Up), labels...)
			ch <- prometheus.MustNewConstMetric(descMemberMaintenance, prometheus.GaugeValue, number(n.Maintenance != nil), labels...)
		}
	}
}
