package monitor

import (
	"cmp"
	"net"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

// SecurityStep is how far the node insists on TLS.
func (s *Monitor) SecurityStep() state.Security {
	if s.cfg.Trust != nil {
		return s.cfg.Trust.Mode()
	}
	return state.SecurityOff
}

// trust returns nil in an open cluster.
func (s *Monitor) trust() *state.Trust {
	if s.cfg.Trust != nil {
		return s.cfg.Trust.Trust()
	}
	return nil
}

// Security describes the cluster's security as this node knows it, with the reports of others.
func (s *Monitor) Security(others ...trust.Report) *manage.Security {
	m := s.node.Map()
	return s.describeSecurity(m, s.securityFacts(m, others...))
}

func (s *Monitor) securityFacts(m *state.Map, others ...trust.Report) health.Security {
	f := health.Security{Step: s.SecurityStep()}
	exposed := slices.ContainsFunc(s.node.Met(), func(p Peer) bool { return !trust.Loopback(p.Addr) })
	f.Open = s.cfg.Trust != nil && f.Step != state.RequireTLS && (f.Step != state.SecurityOff || exposed)
	t := s.trust()
	if t == nil {
		return f
	}
	f.Loopback, f.Rotating, f.Exposed = LoopbackExposed(t, m), t.Next != nil, t.Exposed()
	f.SpentHostKey = t.HostKey.Spent && slices.ContainsFunc(m.Exports, authenticates)
	for _, r := range append([]trust.Report{s.cfg.Trust.OwnReport()}, others...) {
		if r.OpenProtocol && f.Step == state.RequireTLS && !slices.Contains(f.OpenProtocol, r.Addr) {
			f.OpenProtocol = append(f.OpenProtocol, r.Addr)
		}
	}
	return f
}

func (s *Monitor) describeSecurity(m *state.Map, f health.Security) *manage.Security {
	open := f.Openness(s.node.Cluster() != "")
	sec := &manage.Security{Step: f.Step.String(), Warning: open.Text, Next: open.Next, Exposed: f.Exposed, Notes: f.Weaknesses()}
	if f.Rotating {
		sec.Rotation = "prepared"
	}
	if t := s.trust(); t != nil {
		if issuers := trust.Issuers(&state.Trust{Authority: t.Authority}); len(issuers) > 0 {
			sec.AuthorityUntil = issuers[0].NotAfter
		}
		sec.Loopback = string(cmp.Or(t.Loopback, state.LoopbackOpen))
	}
	return sec
}

func authenticates(x *state.Export) bool {
	return slices.ContainsFunc(x.Hosts, func(h state.ExportHost) bool { return !h.NoAuth })
}

// LoopbackExposed reports whether local users need no credentials in a cluster that otherwise
// requires them. Unless an operator has asked for that, it counts only if a node has such a port.
func LoopbackExposed(t *state.Trust, m *state.Map) bool {
	hasPort := func(n *state.Node) bool {
		host, _, err := net.SplitHostPort(n.NBD)
		return !n.Removed && err == nil && (trust.Loopback(n.NBD) || host == "" || net.ParseIP(host).IsUnspecified())
	}
	return t.Mode == state.RequireTLS && (t.Loopback == state.LoopbackOpen || t.Loopback == "" && slices.ContainsFunc(m.Nodes, hasPort))
}

// Certificates lists the ends of a node's certificates, and of its authority's. t may be nil.
func Certificates(t *trust.Member) []manage.Expiry {
	if t == nil {
		return nil
	}
	list := []manage.Expiry{{Of: "node", Until: t.NotAfter()}, {Of: "api", Until: t.APINotAfter()}}
	if authority := t.Authority(); authority != nil {
		list = append(list, manage.Expiry{Of: "authority", Until: authority.NotAfter})
	}
	return slices.DeleteFunc(list, func(x manage.Expiry) bool { return x.Until.IsZero() })
}
