package state

import (
	"slices"
	"strings"
)

// An NVMe host has the same secrets for all its exports, and its tenant may read them. So a host
// belongs to one tenant at most, and has grants for that tenant's VDIs only (T5).

// tenantHostsMax is how many hosts a tenant may have.
const tenantHostsMax = 1000

// TenantHost is an NVMe host to which a tenant may grant its VDIs.
type TenantHost struct {
	NQN    string `json:"nqn"`
	NoAuth bool   `json:"noAuth,omitempty" description:"the tenant may exempt it from authentication"`
}

// SetTenantHost gives a host to a tenant, or takes it away. If the tenant has it already, only
// NoAuth changes.
type SetTenantHost struct {
	Tenant, Host string
	NoAuth       bool `json:",omitempty"`
	Remove       bool `json:",omitempty"`
}

// Host finds one of the tenant's hosts; nil if it has no such host. t may be nil.
func (t *Tenant) Host(nqn string) *TenantHost {
	if i, ok := t.hostAt(nqn); ok {
		return &t.Hosts[i]
	}
	return nil
}

func (t *Tenant) hostAt(nqn string) (int, bool) {
	if t == nil {
		return 0, false
	}
	return slices.BinarySearchFunc(t.Hosts, nqn, func(h TenantHost, nqn string) int { return strings.Compare(h.NQN, nqn) })
}

// tenantOfHost is the tenant that has a host; nil if none has.
func (m *Map) tenantOfHost(nqn string) *Tenant {
	for _, t := range m.Tenants {
		if t.Host(nqn) != nil {
			return t
		}
	}
	return nil
}

// CheckHost refuses a host that does not belong to the user's tenant. It does not tell whose it is.
func (m *Map) CheckHost(u *User, nqn string) error {
	if m.Tenant(u.Tenant).Host(nqn) == nil {
		return refuse(Denied, "host %.240q does not belong to tenant %s: an operator can add it with `sheep tenant host add %s %s`",
			nqn, u.Tenant, u.Tenant, Quote(nqn))
	}
	return nil
}

func (m *Map) checkTenantGrant(u *User, c *GrantHost) error {
	if h := m.Tenant(u.Tenant).Host(c.Host); h != nil && c.NoAuth && !h.NoAuth {
		return refuse(Denied, "host %s must authenticate: an operator can exempt it with `sheep tenant host add %s %s --no-auth`",
			c.Host, u.Tenant, Quote(c.Host))
	}
	return m.CheckHost(u, c.Host)
}

func (e *edit) setTenantHost(c *SetTenantHost) *Error {
	at, exists := e.m.tenantAt(c.Tenant)
	if !exists {
		return noTenant(c.Tenant)
	}
	if err := CheckHostNQN(c.Host); err != nil {
		return asError(err)
	}
	t := *e.m.Tenants[at]
	t.Hosts = slices.Clone(t.Hosts)
	i, has := t.hostAt(c.Host)
	switch owner := e.m.tenantOfHost(c.Host); {
	case c.Remove && !has:
		return refuse(Missing, "tenant %s has no host %s: `sheep tenant host list` shows all", t.Name, c.Host)
	case c.Remove:
		if err := e.releaseHost(c.Host); err != nil {
			return err
		}
		t.Hosts = slices.Delete(t.Hosts, i, i+1)
	case has:
		if t.Hosts[i].NoAuth && !c.NoAuth {
			e.endExemptions(c.Host)
		}
		t.Hosts[i].NoAuth = c.NoAuth
	case owner != nil:
		return refuse(Exists, "host %s belongs to tenant %s", c.Host, owner.Name)
	case len(t.Hosts) >= tenantHostsMax:
		return refuse(Invalid, "tenant %s has %d hosts, which is the limit", t.Name, tenantHostsMax)
	default:
		t.Hosts = slices.Insert(t.Hosts, i, TenantHost{NQN: c.Host, NoAuth: c.NoAuth})
	}
	e.m.Tenants = slices.Clone(e.m.Tenants)
	e.m.Tenants[at] = &t
	return nil
}

// releaseHost replaces the secrets of a host that leaves its tenant, which knows them. It refuses
// while the host has a grant, since the host could not reconnect.
func (e *edit) releaseHost(nqn string) *Error {
	for _, x := range e.m.Exports {
		if x.Host(nqn) != nil {
			return refuse(Busy, "host %s has a grant for %s: revoke that first", nqn, e.m.VDI(x.Vid).Address())
		}
	}
	if e.m.Trust == nil {
		return nil
	}
	return e.renewHostSecret(&RenewHostSecret{Host: nqn})
}

// endExemptions has a host authenticate for all its exports.
func (e *edit) endExemptions(nqn string) {
	e.changeHosts(func(h *ExportHost) {
		h.NoAuth = h.NoAuth && (h.NQN != nqn || e.m.Trust == nil)
	})
}

// keepHostsApart refuses a command after which a tenant's host has a grant for a VDI that is not
// the tenant's (T5). It looks only at what the command has changed.
func (e *edit) keepHostsApart(c *Command) *Error {
	if len(e.m.Tenants) == 0 || c.GrantHost == nil && c.SetTenantHost == nil && c.RenameVDI == nil && c.Undelete == nil {
		return nil
	}
	for _, x := range e.m.Exports {
		v := e.m.VDI(x.Vid)
		changed := v != e.old.VDI(x.Vid) || x != e.old.Export(x.UUID)
		for _, h := range x.Hosts {
			if !changed && (c.SetTenantHost == nil || c.SetTenantHost.Host != h.NQN) {
				continue
			}
			if t := e.m.tenantOfHost(h.NQN); t != nil && !ownedBy(t.Name, v.Name) {
				return refuse(Busy, "tenant %s could use %s through host %s: the host of a tenant may have grants only for its VDIs", t.Name, v.Address(), h.NQN)
			}
		}
	}
	return nil
}
