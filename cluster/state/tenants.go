package state

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// tenantsMax bounds the table of tenants, which every node holds in memory.
const tenantsMax = 10000

// Tenant is a platform or a team whose users manage their own VDIs. It owns the names that begin
// with its prefix, also those that others created. docs/design/tenants.md has the rules.
type Tenant struct {
	Name  string `json:"name"`
	Quota Quota  `json:"quota"`
	// Hosts are the NVMe hosts to which it may grant its VDIs, ordered by NQN (tenanthosts.go).
	Hosts []TenantHost `json:"hosts,omitempty"`

	// Ceilings are the highest iops, bandwidth and burst of each of its VDIs (ceilings.go).
	Ceilings map[string]string `json:"ceilings,omitempty" level:"5"`
	// Defaults has the settings snapshots, backup and mirror of new VDIs, and their copies, code
	// and class. MaySet are the settings that it may change besides I/O limits (tenantterms.go).
	Defaults map[string]string `json:"defaults,omitempty" level:"5"`
	MaySet   []string          `json:"maySet,omitempty" level:"5"`

	// Holds is the last measurement of its data; nil: there was none yet. Allowed adds up the space
	// that it was given to write to, and Counted is Allowed as of that measurement (stored.go).
	Holds   *Holdings `json:"holds,omitempty" level:"5"`
	Allowed uint64    `json:"allowed,omitempty" level:"5"`
	Counted uint64    `json:"counted,omitempty" level:"5"`
}

// Prefix is what the names of the tenant's VDIs begin with. A tenant's name has no dot, so no two
// prefixes overlap.
func (t *Tenant) Prefix() string { return t.Name + "." }

// TenantOf returns the name that a tenant must have to own a VDI's name; "": none can. It also
// understands the names restoring/NAME and deleted/NAME/N.
func TenantOf(name string) string {
	tenant, _, ok := strings.Cut(plainName(name), ".")
	if !ok {
		return ""
	}
	return tenant
}

// ownedBy is TenantOf(name) == tenant, for loops over all VDIs.
func ownedBy(tenant, name string) bool {
	name = plainName(name)
	return tenant != "" && len(name) > len(tenant) && name[len(tenant)] == '.' && name[:len(tenant)] == tenant
}

func plainName(name string) string {
	if rest, ok := strings.CutPrefix(name, restoringPrefix); ok {
		return rest
	}
	return strings.TrimPrefix(name, outlivedPrefix)
}

// Tenant finds a tenant by name; nil if there is none.
func (m *Map) Tenant(name string) *Tenant {
	if i, ok := m.tenantAt(name); ok {
		return m.Tenants[i]
	}
	return nil
}

func (m *Map) tenantAt(name string) (int, bool) {
	return slices.BinarySearchFunc(m.Tenants, name, func(t *Tenant, name string) int { return strings.Compare(t.Name, name) })
}

// usersOfTenant returns the names of a tenant's users.
func (m *Map) usersOfTenant(tenant string) (names []string) {
	for _, u := range m.Access.Users {
		if u.Tenant == tenant {
			names = append(names, u.Name)
		}
	}
	return names
}

// No name is long enough to own the VDIs that backups make for themselves (VDI.BackupHelper).
var tenantName = lazyPattern(`^[A-Za-z0-9][A-Za-z0-9_-]{0,13}$`)

// CheckTenantName refuses a name that no tenant can have.
func CheckTenantName(name string) error {
	if !tenantName().MatchString(name) {
		return refuse(Invalid, "Invalid tenant name %.80q: use up to 14 letters, digits, _ and -, and begin with a letter or a digit", name)
	}
	return nil
}

// SetTenant creates a tenant, changes its quota or its terms, or deletes it. No VDI changes.
type SetTenant struct {
	Tenant string
	Create bool `json:",omitempty"`
	Delete bool `json:",omitempty"`
	// Quota has the limits to set, and Unlimited the keys of those to remove. The others stay.
	Quota     Quota    `json:",omitzero"`
	Unlimited []string `json:",omitempty"`
	// Ceilings and Defaults have the values to change; an empty one removes its key. MaySet, unless
	// it is nil, replaces the list.
	Ceilings map[string]string `json:",omitempty" level:"5"`
	Defaults map[string]string `json:",omitempty" level:"5"`
	MaySet   *[]string         `json:",omitempty" level:"5"`
}

func noTenant(name string) *Error {
	return refuse(Missing, "there is no tenant %.80q: `sheep tenant list` shows all", name)
}

func (e *edit) setTenant(c *SetTenant) *Error {
	t := Tenant{Name: c.Tenant}
	i, exists := e.m.tenantAt(c.Tenant)
	switch {
	case c.Create && c.Delete:
		return refuse(Invalid, "a tenant cannot be created and deleted at once")
	case c.Create && exists:
		return refuse(Exists, "tenant %s exists already", c.Tenant)
	case c.Create && len(e.m.Tenants) >= tenantsMax:
		return refuse(Invalid, "there are %d tenants, more are not possible", tenantsMax)
	case c.Create:
		if err := CheckTenantName(c.Tenant); err != nil {
			return asError(err)
		}
	case !exists:
		return noTenant(c.Tenant)
	case c.Delete:
		return e.deleteTenant(i)
	default:
		t = *e.m.Tenants[i]
	}
	if err := cmp.Or(t.Quota.change(c.Quota, c.Unlimited, e.m.Level()), t.changeTerms(c)); err != nil {
		return err
	}
	if e.m.Tenants = slices.Clone(e.m.Tenants); exists {
		e.m.Tenants[i] = &t
	} else {
		e.m.Tenants = slices.Insert(e.m.Tenants, i, &t)
	}
	return nil
}

// deleteTenant refuses while the tenant has users, whose guests would lose their VDIs.
func (e *edit) deleteTenant(i int) *Error {
	name := e.m.Tenants[i].Name
	if users := e.m.usersOfTenant(name); len(users) > 0 {
		return refuse(Busy, "tenant %s still has users: first delete each, as with `sheep access delete %s`", name, users[0])
	}
	for _, h := range e.m.Tenants[i].Hosts {
		if err := e.releaseHost(h.NQN); err != nil {
			return err
		}
	}
	if e.m.Tenants = slices.Delete(slices.Clone(e.m.Tenants), i, i+1); len(e.m.Tenants) == 0 {
		e.m.Tenants = nil
	}
	return nil
}

// joinTenant carries out SetUser.Tenant. u has its new role already.
func (e *edit) joinTenant(u *User, c *SetUser) *Error {
	switch {
	case c.Tenant == "":
	case !c.Create:
		return refuse(Invalid, "only a new user can join a tenant")
	case e.m.Tenant(c.Tenant) == nil:
		return noTenant(c.Tenant)
	default:
		u.Tenant = c.Tenant
	}
	if u.Tenant != "" && u.Role != Client {
		return refuse(Invalid, "the users of tenant %s have the role client: any other would show them the VDIs of others", u.Tenant)
	}
	return nil
}

// mayHold refuses a grant that would let a tenant change, or mirror, what is not its own (T1).
func (u *User) mayHold(g Grant) *Error {
	if u.Tenant != "" && (g.Write || g.Mirror) {
		return refuse(Invalid, "%s belongs to tenant %s, so it writes the VDIs %s.* and can be granted others only for reading", u.Name, u.Tenant, u.Tenant)
	}
	return nil
}

func (m *Map) checkTenants() error {
	for i, t := range m.Tenants {
		if t == nil || CheckTenantName(t.Name) != nil || i > 0 && m.Tenants[i-1].Name >= t.Name {
			return fmt.Errorf("tenant %d is missing, or out of order", i)
		}
		if !slices.IsSortedFunc(t.Hosts, func(a, b TenantHost) int { return strings.Compare(a.NQN, b.NQN) }) {
			return fmt.Errorf("the hosts of tenant %s are out of order", t.Name)
		}
		if err := new(Tenant).changeTerms(&SetTenant{Ceilings: t.Ceilings, Defaults: t.Defaults, MaySet: &t.MaySet}); err != nil {
			return fmt.Errorf("tenant %s: %.300v", t.Name, err)
		}
	}
	for _, u := range m.Access.Users {
		if u.Tenant != "" && (m.Tenant(u.Tenant) == nil || u.Role != Client) {
			return fmt.Errorf("user %.80q cannot belong to tenant %.80q", u.Name, u.Tenant)
		}
	}
	return nil
}
