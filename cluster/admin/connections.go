package admin

import (
	"io"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/internal/connlimit"
)

const (
	// httpIdle is the time after a request from which its connection may be closed to make room.
	httpIdle = time.Second
	// strangerTimeout bounds a request without valid credentials, with its body and its answer.
	strangerTimeout = 30 * time.Second
)

type callerKey struct{}

// caller is the other end of a connection. The requests of one connection never overlap.
type caller struct {
	entry   *connlimit.Entry // nil: no limits apply
	counted bool
}

// withinLimits counts a connection for the user of its first request with valid credentials, and
// charges that user for the bodies of requests.
func (s *Server) withinLimits(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c, _ := r.Context().Value(callerKey{}).(*caller)
		if c != nil && c.entry != nil && !c.counted {
			var err error
			if c.counted, err = s.count(c, r); !c.counted {
				w.Header().Set("Connection", "close")
				conn, end := http.NewResponseController(w), time.Now().Add(strangerTimeout)
				conn.SetReadDeadline(end)
				conn.SetWriteDeadline(end)
			}
			if err != nil {
				e, status := encodeError(err)
				writeJSON(w, r, status, e)
				return
			}
		}
		if c == nil || c.entry == nil {
			next.ServeHTTP(w, r)
			return
		}
		c.entry.InUse()
		defer c.entry.IdleAfter(httpIdle)
		body := &connlimit.Reader{From: r.Body, Account: c.entry.Account()}
		defer body.Release()
		charged := *r // the server still looks at the original's body
		charged.Body = struct {
			io.Reader
			io.Closer
		}{body, r.Body}
		next.ServeHTTP(w, &charged)
	})
}

// count admits a connection, unless its caller is a stranger.
func (s *Server) count(c *caller, r *http.Request) (counted bool, err error) {
	user, known := connlimit.User{Operator: true}, true
	if s.gate != nil && s.gate.Security() != state.SecurityOff {
		who := s.identify(r)
		if who.Kind == trust.Node {
			c.entry.Exempt()
			c.entry = nil
			return true, nil
		}
		user, known = s.gate.CountAs(&access.Caller{Identity: who, Via: "http"})
	}
	if known {
		err = c.entry.Admit(connlimit.HTTP, user)
	}
	return known && err == nil, err
}

var (
	descConnections      = prometheus.NewDesc("sheepdog_client_connections", "Connections of clients to this node, by protocol.", []string{"protocol"}, nil)
	descConnectionsLimit = prometheus.NewDesc("sheepdog_client_connections_limit", "The most connections that all clients together may have. One user gets half at most.", nil, nil)
	descLargestUser      = prometheus.NewDesc("sheepdog_client_connections_largest_user", "Connections of the tenant, user or address that has the most.", nil, nil)
	descHandshakes       = prometheus.NewDesc("sheepdog_client_handshakes", "Connections whose caller is not known yet.", nil, nil)
	descRequestBytes     = prometheus.NewDesc("sheepdog_client_request_bytes", "Memory that requests to this node's own port hold.", nil, nil)
	descRefusals         = prometheus.NewDesc("sheepdog_client_refusals_total", "Connections and requests that were refused, by the limit that they reached.", []string{"limit"}, nil)
)

type connectionCollector struct{ table *connlimit.Table }

func (c connectionCollector) Describe(ch chan<- *prometheus.Desc) {
	prometheus.DescribeByCollect(c, ch)
}

func (c connectionCollector) Collect(ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v int, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(v), labels...)
	}
	s := c.table.Stats()
	for protocol, n := range s.Open {
		gauge(descConnections, n, string(protocol))
	}
	gauge(descConnectionsLimit, s.Clients)
	gauge(descLargestUser, s.LargestUser)
	gauge(descHandshakes, s.InHandshake)
	gauge(descRequestBytes, int(s.BytesHeld))
	for limit, n := range s.Refused {
		ch <- prometheus.MustNewConstMetric(descRefusals, prometheus.CounterValue, float64(n), string(limit))
	}
}
