package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// Config is what a backup saves of the cluster itself. It holds no tokens and no keys.
type Config struct {
	Time          time.Time         `json:"time"`
	Settings      map[string]string `json:"settings,omitempty"` // those that are not the default
	Users         []state.User      `json:"users,omitempty"`
	PublicMetrics bool              `json:"publicMetrics,omitempty"`
	Tenants       []*state.Tenant   `json:"tenants,omitempty"`
}

func configOf(m *state.Map, now time.Time) *Config {
	c := &Config{Time: now, PublicMetrics: m.Access.PublicMetrics}
	for _, t := range m.Tenants { // without what was measured
		c.Tenants = append(c.Tenants, &state.Tenant{Name: t.Name, Quota: t.Quota, Hosts: t.Hosts, Ceilings: t.Ceilings, Defaults: t.Defaults, MaySet: t.MaySet})
	}
	s, d, pool := m.Settings, state.DefaultSettings(), m.Pool(m.DefaultPool)
	values := map[string][2]any{
		"rebuild-after":  {s.RebuildAfter, d.RebuildAfter},
		"resume-wait":    {s.ResumeWait, d.ResumeWait},
		"recovery-speed": {s.RecoverySpeed, d.RecoverySpeed},
		"recovery-floor": {s.RecoveryFloor, d.RecoveryFloor},
		"scrub-speed":    {s.ScrubSpeed, d.ScrubSpeed},
		"scrub-floor":    {s.ScrubFloor, d.ScrubFloor},
		"collect-speed":  {s.CollectSpeed, d.CollectSpeed},
	}
	if pool != nil {
		values["trash-time"] = [2]any{s.TrashTime, time.Duration(state.DefaultTrashTime)}
		values["fill-limit"] = [2]any{s.FillLimitPercent(), state.DefaultFillLimit}
		values["encode-after"] = [2]any{s.EncodeDelay(), state.DefaultEncodeAfter}
		values["placement"] = [2]any{cmp.Or(s.Placement, state.ByVNodes), state.ByCapacity}
		values["min-copies"] = [2]any{pool.MinCopies, state.DefaultMinCopies(pool.Copies)}
	}
	maps.DeleteFunc(values, func(_ string, v [2]any) bool { return v[0] == v[1] || v[0] == int64(0) })
	if len(values) > 0 {
		c.Settings = map[string]string{}
	}
	for key, v := range values {
		c.Settings[key] = fmt.Sprint(v[0])
	}
	for _, u := range m.Access.Users {
		c.Users = append(c.Users, state.User{Name: u.Name, Role: u.Role, Tenant: u.Tenant, Grants: append([]state.Grant(nil), u.Grants...)})
	}
	return c
}

// shortensTrash reports whether a saved trash-time would cut short the stay of items in the trash.
// Nobody has ordered that for these items (H6).
func shortensTrash(m *state.Map, value string) bool {
	saved, err := time.ParseDuration(value)
	return err == nil && saved < m.Settings.TrashTime && len(m.Trash()) > 0
}

// Restore applies the settings to a cluster, and creates the tenants and the users that it lacks,
// without tokens. A tenant that exists keeps its quota. A user who exists keeps its role and its
// grants, and gets those for other patterns. Restore continues after a refusal, and returns the
// names of the new users.
func (c *Config) Restore(ctx context.Context, to *backup.Target) (created []string, err error) {
	m := staging.Newest(ctx, to.Client)
	var failed []error
	do := func(what string, cmd state.Command) bool {
		_, err := staging.On(to.Client, to.Propose).Do(ctx, cmd)
		if err != nil {
			failed = append(failed, fmt.Errorf("%s: %w", what, err))
		}
		return err == nil
	}
	for _, key := range slices.Sorted(maps.Keys(c.Settings)) {
		if key == "trash-time" && shortensTrash(m, c.Settings[key]) {
			failed = append(failed, fmt.Errorf("setting trash-time: it would destroy this cluster's deleted VDIs sooner; if you want that, run %s",
				backup.Suggest("cluster set", []string{key, c.Settings[key]})))
			continue
		}
		do("setting "+key, state.Command{Set: &state.Set{Key: key, Value: c.Settings[key]}})
	}
	if m.Trust == nil {
		if len(c.Users) > 0 {
			failed = append(failed, errors.New("users need a secure cluster, and this one is open"))
		}
		return nil, errors.Join(failed...)
	}
	refused := map[string]bool{} // tenants
	for _, t := range c.Tenants {
		now, create := m.Tenant(t.Name), &state.SetTenant{Tenant: t.Name, Create: true, Quota: t.Quota, Ceilings: t.Ceilings}
		if len(t.MaySet) > 0 {
			create.MaySet = &t.MaySet
		}
		if now == nil && !do("tenant "+t.Name, state.Command{SetTenant: create}) {
			refused[t.Name] = true
			continue
		}
		if now == nil && len(t.Defaults) > 0 { // apart, since this cluster may be too small for its pool
			do("defaults of "+t.Name, state.Command{SetTenant: &state.SetTenant{Tenant: t.Name, Defaults: t.Defaults}})
		}
		for _, h := range t.Hosts {
			if now.Host(h.NQN) == nil {
				do("host of "+t.Name, state.Command{SetTenantHost: &state.SetTenantHost{Tenant: t.Name, Host: h.NQN, NoAuth: h.NoAuth}})
			}
		}
	}
	for _, u := range c.Users {
		if refused[u.Tenant] {
			continue
		}
		grants := u.Grants
		if now := m.Access.User(u.Name); now != nil {
			grants = slices.DeleteFunc(slices.Clone(grants), func(g state.Grant) bool {
				return slices.ContainsFunc(now.Grants, func(has state.Grant) bool { return has.Pattern == g.Pattern })
			})
		} else if do("user "+u.Name, state.Command{SetUser: &state.SetUser{Name: u.Name, Create: true, Role: u.Role, Tenant: u.Tenant}}) {
			created = append(created, u.Name)
		} else {
			break // the others would be refused for the same reason
		}
		if len(grants) > 0 {
			do("grants of "+u.Name, state.Command{SetGrants: &state.SetGrants{User: u.Name, Grant: grants}})
		}
	}
	if c.PublicMetrics && !m.Access.PublicMetrics {
		do("public metrics", state.Command{SetPublic: &state.SetPublic{Metrics: true}})
	}
	return created, errors.Join(failed...)
}
