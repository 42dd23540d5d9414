package admin

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/audit"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func (s *Server) tenantRoutes() []route {
	type m = *manage.Manager
	return []route{
		operation(s, "GET /v1/tenants", "listTenants", access.Client, "List the tenants with their quotas and their use; a tenant sees itself", m.ListTenants),
		operation(s, "POST /v1/tenants", "createTenant", access.Operator, "Create a tenant, which owns the VDIs whose names begin with NAME and a dot", m.CreateTenant, asks),
		operation(s, "POST /v1/tenants/{tenant}/quota", "setQuota", access.Operator, "Change the limits, ceilings or defaults of a tenant", m.SetQuota),
		operation(s, "DELETE /v1/tenants/{tenant}", "deleteTenant", access.Operator, "Delete a tenant that has no users, and keep its VDIs", m.DeleteTenant),
		operation(s, "PUT /v1/tenants/{tenant}/hosts/{host}", "addTenantHost", access.Operator, "Let a tenant grant its VDIs to an NVMe host", m.AddTenantHost),
		operation(s, "DELETE /v1/tenants/{tenant}/hosts/{host}", "removeTenantHost", access.Operator, "Take an NVMe host from a tenant, and replace its secrets", m.RemoveTenantHost),
	}
}

// needFor is the least that a caller must be for a route.
func (s *Server) needFor(m *state.Map, rt *route, c *access.Caller) access.Need {
	if rt.metrics && m.Access.PublicMetrics {
		return access.Anybody
	}
	if r, _ := s.gate.Rights(m, c); r.OfTenant() && rt.tenants {
		return access.Client
	}
	return rt.need
}

// ofTenant reports whether the caller is the user of a tenant.
func ofTenant(ctx context.Context) bool {
	v := visitOf(ctx)
	return v != nil && v.rights.OfTenant()
}

// mayKnowSecrets refuses a tenant the secrets of a host that is not its own in m.
func (s *Server) mayKnowSecrets(ctx context.Context, m *state.Map, host string) error {
	if !ofTenant(ctx) {
		return nil
	}
	v := visitOf(ctx)
	if why := m.CheckHost(v.rights.User, host); why != nil {
		return s.deny(v, audit.Entry{Detail: host}, why.Error())
	}
	return nil
}

// deny refuses a request that the guard has admitted, and records that.
func (s *Server) deny(v *visit, e audit.Entry, why string) error {
	err := &access.Denial{Why: why}
	e.Action, v.recorded = v.action, true
	s.gate.Record(v.caller, e, err)
	return err
}

// moverFor returns what moves data for the caller. The node's mover has the node's rights, so it
// works only for operators.
func (s *Server) moverFor(ctx context.Context) manage.DataMover {
	if v := below(ctx, access.Operator); v != nil {
		return deniedMover{s, v}
	}
	return s.data
}

type deniedMover struct {
	s *Server
	v *visit
}

func (d deniedMover) Fill(_ context.Context, _ *manage.Manager, r manage.CreateRequest) error {
	return d.deny(r.Name)
}

func (d deniedMover) Shrink(_ context.Context, _ *manage.Manager, r manage.ShrinkRequest) error {
	return d.deny(r.Name)
}

func (d deniedMover) deny(name string) error {
	return d.s.deny(d.v, audit.Entry{VDIs: []string{name}}, "a node preallocates and copies VDIs only for operators: use `sheep vdi`, which moves the data itself")
}

// measure is monitor.Config.Measure.
func (s *Server) measure(ctx context.Context, m *state.Map) (manage.Usage, manage.Footprints, error) {
	usage, err := local{s}.Usage(ctx, true)
	if err != nil {
		return nil, nil, err
	}
	footprints, err := s.manager().FootprintsOf(ctx, m, usage)
	return usage, footprints, err
}

// tenantOverview is the Overview for the user of a tenant. It has only its view and its VDIs.
func (s *Server) tenantOverview(ctx context.Context) *Overview {
	view := visible(ctx, s.node.Map())
	usage := s.manager().KnownUsage(ctx, view)
	list := s.manager().KnownFootprints(ctx, view, usage).AddTo(view, manage.VDIsOf(view, usage))
	return &Overview{Time: time.Now(), Map: view, vdis: func() []manage.VDI { return list }}
}

func tenantDesc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("sheepdog_tenant_"+name, help, append([]string{"tenant"}, labels...), nil)
}

var (
	descTenantStored      = tenantDesc("stored_bytes", "What the tenant's vdis, snapshots or trash take on all drives: with copies and parity, after compression.", "part")
	descTenantStoredLimit = tenantDesc("stored_limit_bytes", "The limit of the sum of sheepdog_tenant_stored_bytes; absent if there is none.")
	descTenantData        = tenantDesc("data_bytes", "One copy of the data in the tenant's VDIs, snapshots and trash, before compression.")
)

// tenantDescs has the metrics of each figure of a quota.
var tenantDescs = map[string]struct{ used, limit *prometheus.Desc }{
	state.SizeLimit: {
		tenantDesc("size_bytes", "The sum of the sizes of the tenant's VDIs."),
		tenantDesc("size_limit_bytes", "The limit of sheepdog_tenant_size_bytes; absent if there is none.")},
	state.VDILimit: {
		tenantDesc("vdis", "The tenant's VDIs."),
		tenantDesc("vdis_limit", "The limit of sheepdog_tenant_vdis; absent if there is none.")},
	state.SnapshotsLimit: {
		tenantDesc("snapshots", "The tenant's snapshots."),
		tenantDesc("snapshots_limit", "The limit of sheepdog_tenant_snapshots; absent if there is none.")},
}

// tenantCollector reports the quotas. All nodes have the same values.
type tenantCollector struct{ node LocalNode }

func (tenantCollector) Describe(ch chan<- *prometheus.Desc) {
	ch <- descTenantStored
	ch <- descTenantStoredLimit
	ch <- descTenantData
	for _, d := range tenantDescs {
		ch <- d.used
		ch <- d.limit
	}
}

func (c tenantCollector) Collect(ch chan<- prometheus.Metric) {
	for _, t := range c.node.Map().TenantUses() {
		if h := t.Holds; h != nil {
			gauges(ch).set(descTenantStored, float64(h.VDIs), t.Name, "vdis")
			gauges(ch).set(descTenantStored, float64(h.Snapshots), t.Name, "snapshots")
			gauges(ch).set(descTenantStored, float64(h.Trash), t.Name, "trash")
			gauges(ch).set(descTenantData, float64(h.Data), t.Name)
		}
		if limit := t.Quota.Stored; limit != nil {
			gauges(ch).set(descTenantStoredLimit, float64(*limit), t.Name)
		}
		for _, f := range t.Quota.Figures(t.Used) {
			gauges(ch).set(tenantDescs[f.Key].used, float64(f.Used), t.Name)
			if f.Limit != nil {
				gauges(ch).set(tenantDescs[f.Key].limit, float64(*f.Limit), t.Name)
			}
		}
	}
}
