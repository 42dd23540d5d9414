package admin

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/monitor"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func (s *Server) getVDIHealth(_ http.ResponseWriter, r *http.Request) (any, error) {
	return local{s}.VDIHealth(r.Context(), r.URL.Query().Get("vdi"))
}

// VDIHealth asks only the nodes in service, so that a listing does not wait for the others.
func (l local) VDIHealth(ctx context.Context, name string) (manage.VDIHealth, error) {
	m := l.s.node.Map()
	vdis := slices.DeleteFunc(manage.Living(visible(ctx, m)), func(v *state.VDI) bool { return name != "" && v.Name != name })
	if len(vdis) == 0 {
		return manage.VDIHealth{}, nil
	}
	nodes := slices.DeleteFunc(monitor.NodesOf(m), func(n manage.Node) bool { return !m.Node(n.ID).Up })
	l.s.monitor.Ask(ctx, nodes)
	return l.s.healthOfVDIs(m, nodes, vdis), nil
}

func (s *Server) healthOfVDIs(m *state.Map, nodes []manage.Node, vdis []*state.VDI) manage.VDIHealth {
	view, all := s.monitor.Assess(m, nodes), manage.VDIHealth{}
	for _, v := range vdis {
		all[v.Vid] = view.VDI(m.VDI(v.Vid)).String()
	}
	return all
}

// withBlocked says of each drained node why it cannot be removed.
func withBlocked(m *state.Map, nodes []manage.Node) []manage.Node {
	for i := range nodes {
		if n := &nodes[i]; n.Removal != nil && n.Removal.Busy == 0 {
			if no := health.Try(manage.FactsOf(m, nodes, time.Now()), health.Op{Kind: health.RemoveNode, Subject: health.OfNode(n.ID)}).Refusal; no != nil {
				n.Blocked = health.Obstacle(no)
			}
		}
	}
	return nodes
}
