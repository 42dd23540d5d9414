package admin

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

var (
	descLimit  = prometheus.NewDesc("sheepdog_vdi_limit", "A VDI's limit per second: requests for iops, bytes for bandwidth.", []string{"vdi", "limit"}, nil)
	descLimits = prometheus.NewDesc("sheepdog_vdi_limit_wait_seconds_total", "How long requests of this node's NBD clients have waited for their VDI's limits, in total.", []string{"vdi"}, nil)
)

// limits tells what VDIs are limited to, and what that costs.
type limits struct {
	m      func() *state.Map
	waited func() map[string]time.Duration
}

// Limits are the metrics of VDIs' limits. waited says how long requests have waited, by VDI.
func Limits(m func() *state.Map, waited func() map[string]time.Duration) Metrics {
	return limits{m, waited}
}

func (l limits) Describe(ch chan<- *prometheus.Desc) {
	ch <- descLimit
	ch <- descLimits
}

func (l limits) Collect(ch chan<- prometheus.Metric) {
	m := l.m()
	for _, v := range m.VDIs {
		is := m.LimitsOf(v)
		if is.IOPS > 0 {
			ch <- prometheus.MustNewConstMetric(descLimit, prometheus.GaugeValue, float64(is.IOPS), v.Name, "iops")
		}
		if is.Bandwidth > 0 {
			ch <- prometheus.MustNewConstMetric(descLimit, prometheus.GaugeValue, float64(is.Bandwidth), v.Name, "bandwidth")
		}
	}
	for name, d := range l.waited() {
		ch <- prometheus.MustNewConstMetric(descLimits, prometheus.CounterValue, d.Seconds(), name)
	}
}
