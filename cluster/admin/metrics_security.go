package admin

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/sheepdog-go/sheepdog/cluster/monitor"
)

var (
	descAuthorityEnd = prometheus.NewDesc("sheepdog_authority_expiration_timestamp_seconds", "Expiry of the cluster's certificate authority, in Unix seconds.", nil, nil)
	descExposed      = prometheus.NewDesc("sheepdog_authority_exposed_nodes", "Removed nodes that may have the key of the certificate authority.", nil, nil)
	descRotating     = prometheus.NewDesc("sheepdog_authority_rotating", "1 while a rotation of the certificate authority has begun and is not complete.", nil, nil)
	descLoopback     = prometheus.NewDesc("sheepdog_nbd_loopback_open", "1 while local users of a secure cluster need no credentials at the NBD port on loopback.", nil, nil)
	descAPIEnd       = prometheus.NewDesc("sheepdog_api_tls_certificate_expiration_timestamp_seconds", "Expiry of the certificate of --api-cert, in Unix seconds.", nil, nil)
)

// securityCollector has no metrics in an open cluster.
type securityCollector struct{ s *Server }

func (securityCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descAuthorityEnd, descExposed, descRotating, descLoopback, descAPIEnd} {
		ch <- d
	}
}

func (c securityCollector) Collect(ch chan<- prometheus.Metric) {
	member := c.s.can.Trust
	if member == nil || member.Trust() == nil {
		return
	}
	gauge := func(d *prometheus.Desc, v float64) { ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v) }
	sec := c.s.Security()
	gauge(descAuthorityEnd, float64(sec.AuthorityUntil.Unix()))
	gauge(descExposed, float64(sec.Exposed))
	gauge(descRotating, number(sec.Rotation != ""))
	gauge(descLoopback, number(monitor.LoopbackExposed(member.Trust(), c.s.node.Map())))
	if until := member.APINotAfter(); !until.IsZero() {
		gauge(descAPIEnd, float64(until.Unix()))
	}
}
