package admin

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

var (
	descPathUp    = prometheus.NewDesc("sheepdog_path_up", "Whether a network path from this node to another answers.", []string{"peer", "path"}, nil)
	descPathInUse = prometheus.NewDesc("sheepdog_path_in_use", "Whether this node's connections to another take a path.", []string{"peer", "path"}, nil)
	descSwitches  = prometheus.NewDesc("sheepdog_path_switches_total", "How often this node's connections to another have changed their path.", nil, nil)
)

// collectPaths sends the metrics that only a node with peer addresses has.
func collectPaths(ch chan<- prometheus.Metric, n *manage.Networks) {
	if n == nil {
		return
	}
	ch <- prometheus.MustNewConstMetric(descSwitches, prometheus.CounterValue, float64(n.Switches))
	for _, p := range n.Paths {
		ch <- prometheus.MustNewConstMetric(descPathUp, prometheus.GaugeValue, number(p.State != manage.PathDown), p.Node, p.To)
		ch <- prometheus.MustNewConstMetric(descPathInUse, prometheus.GaugeValue, number(p.InUse), p.Node, p.To)
	}
}
