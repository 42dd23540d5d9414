package manage

import (
	"context"
	"fmt"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

const (
	// OverQuota is a command that would take a tenant beyond a limit. The error wraps ENOSPC.
	OverQuota Reason = "quota"
	// AdoptsVDIs is the creation of a tenant whose prefix some VDIs have already.
	AdoptsVDIs Reason = "adopts-vdis"
)

// Tenant is a platform or a team whose users manage the VDIs with its prefix.
type Tenant struct {
	Name   string      `json:"name"`
	Prefix string      `json:"prefix" description:"the names of its VDIs begin with it"`
	Quota  state.Quota `json:"quota"`
	Used   state.Use   `json:"used" description:"what counts against the quota"`
	Trash  state.Use   `json:"trash" description:"the trash has the same limits again"`
	Users  []string    `json:"users,omitempty" description:"below an operator a user sees only itself"`

	Hosts []state.TenantHost `json:"hosts,omitempty" description:"the NVMe hosts to which it may grant its VDIs"`

	Holds    *state.Holdings   `json:"holds,omitempty" description:"the last measurement of its data; absent until the first one"`
	Ceilings map[string]string `json:"ceilings,omitempty" description:"the highest iops, bandwidth and burst of each VDI"`
	Defaults map[string]string `json:"defaults,omitempty" description:"snapshots, backup, mirror, copies, code and class of new VDIs"`
	MaySet   []string          `json:"maySet,omitempty" description:"the settings that it may change besides I/O limits"`
}

// FigureText is "3 of 100", or "3" if the figure has no limit.
func FigureText(f state.Figure) string {
	number := func(n uint64) string { return fmt.Sprint(n) }
	if f.Key == state.SizeLimit || f.Key == state.StoredLimit {
		number = units.Human
	}
	if f.Limit == nil {
		return number(f.Used)
	}
	return number(f.Used) + " of " + number(*f.Limit)
}

// tenantsOf lists the tenants of m by name.
func tenantsOf(m *state.Map) []Tenant {
	list, users := []Tenant{}, map[string][]string{}
	for _, u := range m.Access.Users {
		users[u.Tenant] = append(users[u.Tenant], u.Name)
	}
	for _, t := range m.TenantUses() {
		list = append(list, Tenant{Name: t.Name, Prefix: t.Prefix(), Quota: t.Quota, Used: t.Used, Trash: t.Trash, Users: users[t.Name], Hosts: t.Hosts,
			Holds: t.Holds, Ceilings: t.Ceilings, Defaults: t.Defaults, MaySet: t.MaySet})
	}
	return list
}

// ListTenants returns the tenants that the caller may see: a tenant's user sees its own.
func (m *Manager) ListTenants(ctx context.Context, _ struct{}) ([]Tenant, error) {
	now, err := m.Cluster.Map(ctx)
	if err != nil {
		return nil, err
	}
	return tenantsOf(now), nil
}

// CreateTenantRequest creates a tenant.
type CreateTenantRequest struct {
	Name  string      `json:"name" required:"true" description:"up to 14 letters, digits, _ and -"`
	Quota state.Quota `json:"quota,omitzero"`
	Terms *Terms      `json:"terms,omitempty"`
}

// CreateTenant creates a tenant. If VDIs have its prefix already, it asks for confirmation.
func (m *Manager) CreateTenant(ctx context.Context, r CreateTenantRequest) (Tenant, error) {
	if err := state.CheckTenantName(r.Name); err != nil {
		return Tenant{}, malformed(err)
	}
	now, err := m.tenantMap(ctx)
	if err != nil {
		return Tenant{}, err
	}
	if names := namesOfTenant(now, r.Name); len(names) > 0 && now.Tenant(r.Name) == nil && now.Access.Viewer == "" {
		if err := m.confirm(AdoptsVDIs, "Tenant %s will own %s, which its users can then read, change and delete: %s.",
			r.Name, units.Count(len(names), "existing VDI", "existing VDIs"), units.Some(names, namesMax)); err != nil {
			return Tenant{}, err
		}
	}
	return m.changeTenant(ctx, now, r.Terms.addTo(&state.SetTenant{Tenant: r.Name, Create: true, Quota: r.Quota}))
}

// QuotaRequest changes some limits or terms of a tenant.
type QuotaRequest struct {
	Name      string      `path:"tenant" json:"-"`
	Quota     state.Quota `json:"quota,omitzero" description:"the limits to set; the others stay"`
	Unlimited []string    `json:"unlimited,omitempty" description:"the limits to remove: size, vdis, snapshots or stored"`
	Terms     *Terms      `json:"terms,omitempty"`
}

// SetQuota changes limits or terms of a tenant. A limit below the tenant's use deletes nothing,
// except that its trash gives way to the limit of stored bytes.
func (m *Manager) SetQuota(ctx context.Context, r QuotaRequest) (Tenant, error) {
	if r.Quota == (state.Quota{}) && len(r.Unlimited) == 0 && r.Terms.empty() {
		return Tenant{}, Malformed("name at least one limit")
	}
	now, err := m.tenantMap(ctx)
	if err != nil {
		return Tenant{}, err
	}
	return m.changeTenant(ctx, now, r.Terms.addTo(&state.SetTenant{Tenant: r.Name, Quota: r.Quota, Unlimited: r.Unlimited}))
}

// TenantRequest names a tenant.
type TenantRequest struct {
	Name string `path:"tenant" json:"-"`
}

// DeleteTenant deletes a tenant that has no users. Its VDIs stay.
func (m *Manager) DeleteTenant(ctx context.Context, r TenantRequest) (Done, error) {
	now, err := m.tenantMap(ctx)
	if err == nil {
		_, _, err = m.change(ctx, now, "", state.Command{SetTenant: &state.SetTenant{Tenant: r.Name, Delete: true}})
	}
	if err != nil {
		return Done{}, err
	}
	if names := namesOfTenant(now, r.Name); len(names) > 0 {
		m.warn("", "Its VDIs stay, and only operators manage them now: %s.", units.Some(names, namesMax))
	}
	return Done{OK: true}, nil
}

// AddTenantHostRequest gives an NVMe host to a tenant.
type AddTenantHostRequest struct {
	Name   string `path:"tenant" json:"-"`
	Host   string `path:"host" json:"-"`
	NoAuth bool   `json:"noAuth,omitempty" description:"the tenant may exempt the host from authentication"`
}

// AddTenantHost lets a tenant grant its VDIs to a host, and read the host's secrets. If the tenant
// has the host already, only NoAuth changes; without it, the host's exemptions end.
func (m *Manager) AddTenantHost(ctx context.Context, r AddTenantHostRequest) (Done, error) {
	return m.changeTenantHost(ctx, &state.SetTenantHost{Tenant: r.Name, Host: r.Host, NoAuth: r.NoAuth})
}

// TenantHostRequest names a host of a tenant.
type TenantHostRequest struct {
	Name string `path:"tenant" json:"-"`
	Host string `path:"host" json:"-"`
}

// RemoveTenantHost takes a host without grants from its tenant, and replaces the host's secrets.
func (m *Manager) RemoveTenantHost(ctx context.Context, r TenantHostRequest) (Done, error) {
	return m.changeTenantHost(ctx, &state.SetTenantHost{Tenant: r.Name, Host: r.Host, Remove: true})
}

func (m *Manager) changeTenantHost(ctx context.Context, c *state.SetTenantHost) (Done, error) {
	if err := state.CheckHostNQN(c.Host); err != nil {
		return Done{}, malformed(err)
	}
	now, err := m.tenantMap(ctx)
	if err == nil {
		_, _, err = m.change(ctx, now, "", state.Command{SetTenantHost: c})
	}
	return Done{OK: err == nil}, err
}

// tenantMap is the map of a cluster that can have tenants.
func (m *Manager) tenantMap(ctx context.Context) (*state.Map, error) {
	if _, err := m.Users(ctx); err != nil {
		return nil, err
	}
	now, err := m.Cluster.Map(ctx)
	if err != nil {
		return nil, err
	}
	return now, needFormat(now)
}

// changeTenant proposes a change, and warns of the limits that the tenant exceeds afterwards.
func (m *Manager) changeTenant(ctx context.Context, now *state.Map, c *state.SetTenant) (Tenant, error) {
	_, _, err := m.change(ctx, now, "", state.Command{SetTenant: c})
	if err != nil {
		return Tenant{}, err
	}
	list, err := m.ListTenants(ctx, struct{}{})
	if err != nil {
		return Tenant{}, fmt.Errorf("the cluster made the change, but the tenant cannot be shown: %w", err)
	}
	i := slices.IndexFunc(list, func(t Tenant) bool { return t.Name == c.Tenant })
	if i < 0 {
		return Tenant{}, Refuse(state.ErrStale, "", "tenant %s was deleted meanwhile", c.Tenant)
	}
	for _, f := range list[i].Quota.Figures(list[i].Used) {
		if f.Exceeded() {
			m.warn("", "Warning: tenant %s uses %s, more than its limit of %s. Nothing is deleted, but it can add no more.", c.Tenant, f.Amount(f.Used), f.Amount(*f.Limit))
		}
	}
	if f := list[i].StoredFigure(); f.Exceeded() {
		m.warn("", "Warning: tenant %s stores %s, more than its limit of %s. It can keep no more, and its trash is purged early.", c.Tenant, f.Amount(f.Used), f.Amount(*f.Limit))
	}
	return list[i], nil
}

// namesOfTenant lists the names with a tenant's prefix that a VDI, a snapshot or the trash has.
func namesOfTenant(m *state.Map, tenant string) (names []string) {
	for _, v := range Living(m) {
		if state.TenantOf(v.Name) == tenant {
			names = append(names, v.Name)
		}
	}
	for _, it := range m.Trash() {
		if state.TenantOf(it.Name) == tenant {
			names = append(names, it.Name+" (in the trash)")
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// confirmTrashing is confirm for a command that may add to the trash. It first warns of what a
// tenant's trash has to purge for that, so that a caller who is not asked learns of it too.
func (m *Manager) confirmTrashing(ctx context.Context, now *state.Map, cmd state.Command, reason Reason, text string) error {
	if t := now.Tenant(state.TenantOf(trashedName(cmd))); t != nil && t.StoredFigure().Exceeded() {
		result := "its trash may be purged within seconds"
		rollsBack := cmd.Rollback != nil && !cmd.Rollback.Undo || cmd.GroupRollback != nil && !cmd.GroupRollback.VDIs[0].Undo
		if rollsBack && now.ViewerTenant() != "" && now.Trashes(trashedName(cmd)) {
			result = "it can roll back only with --purge, which cannot be undone"
		}
		m.warn("", "Warning: tenant %s stores more than its limit, so %s.", t.Name, result)
	}
	if now.ViewerTenant() == "" {
		return m.confirm(reason, "%s", text)
	}
	view, err := m.Cluster.Map(ctx)
	if err != nil {
		return err
	}
	var items []string
	for _, it := range view.CrowdedOut(cmd) {
		items = append(items, fmt.Sprintf("%s (id %d)", it.Name, it.ID))
	}
	if items != nil {
		m.warn("", "Warning: the tenant's trash is full, so this destroys its oldest items: %s.", units.Some(items, namesMax))
	}
	return m.confirm(reason, "%s", text)
}

// trashedName is the VDI that a deletion or a rollback puts into the trash; "": it purges.
func trashedName(cmd state.Command) string {
	switch {
	case cmd.DeleteVDI != nil && !cmd.DeleteVDI.Purge:
		return cmd.DeleteVDI.Name
	case cmd.Rollback != nil && !cmd.Rollback.Purge:
		return cmd.Rollback.Name
	case cmd.GroupRollback != nil && !cmd.GroupRollback.VDIs[0].Purge: // a guest has one tenant
		return cmd.GroupRollback.VDIs[0].Name
	}
	return ""
}

// ForTenant reduces the space to what a tenant may know. view is its user's view of the map. What
// is available is the smaller of the free space and the rest of the quota, and what is used is what
// counts against the quota.
func (s Space) ForTenant(view *state.Map) Space {
	t := tenantsOf(view)[0]
	reduced := Space{Provisioned: t.Used.Size, Pools: []PoolSpace{}, Tenant: &t}
	for _, p := range s.Pools {
		if view.Pool(p.Pool) == nil { // it is only planned, and a tenant cannot add it
			p.Available = 0
		} else if limit := t.Quota.Size; limit != nil {
			p.Available = min(p.Available, *limit-min(*limit, t.Used.Size))
		}
		if f := t.StoredFigure(); f.Limit != nil {
			rest := float64(*f.Limit - min(*f.Limit, f.Used))
			p.Available = min(p.Available, uint64(rest/health.Overhead(p.layout(p.Copies))))
		}
		reduced.Pools = append(reduced.Pools, PoolSpace{Pool: p.Pool, Copies: p.Copies, Class: p.Class, Default: p.Default, Encoding: p.Encoding,
			Available: p.Available, Used: t.Used.Size, Provisioned: t.Used.Size})
	}
	if len(reduced.Pools) > 0 {
		reduced.Available = reduced.Pools[0].Available
	}
	return reduced
}

// ForTenant reduces the status to what a tenant may know. It names each field, so a new one stays
// hidden: texts and findings may name the VDIs of others.
func (st *Status) ForTenant(view *state.Map) Status {
	level := view.Level()
	reduced := Status{State: st.State, Text: st.State, Is: st.Is, Cluster: st.Cluster, Created: st.Created, Index: st.Index, Epoch: st.Epoch,
		Epochs: []Epoch{}, Health: st.Health, Settings: st.Settings, Levels: &Levels{Now: level, Can: level, Newest: level}}
	for _, p := range st.Pools {
		p.OnlyTrash = false
		reduced.Pools = append(reduced.Pools, p)
	}
	if st.Space != nil {
		reduced.Space = new(st.Space.ForTenant(view))
	}
	return reduced
}
