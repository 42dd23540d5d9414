package state

import (
	"fmt"
	"math"
	"strings"
	"testing"
)

// withTenants has the tenants acme and beta with the users ann and bob, and the snapshots debian:v1
// and debian:v2. Ann may read the first.
func withTenants(t testing.TB, acme Quota) *Map {
	m, all := cluster(t, 3, 3, 4)
	for _, c := range []Command{
		{Raise: &Raise{Level: 4, Members: all}},
		{SetTenant: &SetTenant{Tenant: "acme", Create: true, Quota: acme}}, {SetTenant: &SetTenant{Tenant: "beta", Create: true}},
		{SetUser: &SetUser{Name: "ann", Create: true, Tenant: "acme"}}, {SetUser: &SetUser{Name: "bob", Create: true, Tenant: "beta"}},
		grant("debian:v1", false), {CreateVDI: &CreateVDI{Name: "debian", Size: 1 << 20}},
	} {
		m, _ = must(t, m, c)
	}
	return frozen(t, frozen(t, m, "debian", "v1"), "debian", "v2")
}

func byAnn(c Command) Command {
	c.By, c.Tenant = "ann", "acme"
	return c
}

// asAnn is after for Ann's commands. A line that begins with ! must meet the quota, one with ? must
// be denied, and one with + is an operator's.
func asAnn(t *testing.T, m *Map, lines string) *Map {
	t.Helper()
	for line := range strings.SplitSeq(lines, ", ") {
		if line[0] == '+' {
			m = after(t, m, line[1:])
			continue
		}
		want, w := map[byte]Code{'!': OverQuota, '?': Denied}[line[0]], strings.Fields(strings.TrimLeft(line, "!?"))
		var c Command
		switch w[0] {
		case "snapshot", "close":
			c.CloseVDI = &CloseVDI{Name: w[1], Tag: w[2], Also: w[3:]}
		case "resize":
			size, _ := parseSize(w[2])
			c.ResizeVDI = &ResizeVDI{Name: w[1], Size: uint64(size)}
		case "read":
			c.OpenRead = &OpenRead{Name: w[1], Client: "ann/1", Holder: Member{Node: NoNode}}
		case "leave":
			c.CloseSess = &CloseSess{ID: m.Sessions[0].ID}
		default:
			c = trashCommand(t, m, strings.Join(w, " "))
			if c.DeleteVDI != nil {
				c.DeleteVDI.Force = false
			}
		}
		next, res := m.Apply(m.Index+1, new(byAnn(c)))
		if res.Code != want {
			t.Fatalf("%s, in %q: code %d, %v", line, lines, res.Code, res.Err())
		}
		if w[0] == "snapshot" && want == OK {
			next = frozen(t, m, w[1], w[2])
		}
		m = next
	}
	return reread(t, m)
}

func limit(n uint64) *uint64 { return &n }

func TestTenantOf(t *testing.T) {
	for name, want := range map[string]string{"acme.vm": "acme", "acme.a.b": "acme", "acme.": "acme", "restoring/acme.vm": "acme", "deleted/acme.vm/7": "acme",
		"acme": "", "acmes.vm": "acmes", "x.acme.vm": "x", "deleted/acme/7": "", "restoring.vm": "restoring"} {
		if got := TenantOf(name); got != want || ownedBy("acme", name) != (want == "acme") {
			t.Errorf("%s belongs to %q, want %q", name, got, want)
		}
	}
}

func TestT1TenantsChangeOnlyTheirOwn(t *testing.T) {
	m := after(t, withTenants(t, Quota{}), "create beta.a, snapshot beta.a s, create beta.gone, delete beta.gone")
	m = asAnn(t, m, "create acme.a, create restoring/acme.b, clone debian v1 acme.c, clone debian 1 acme.d, delete acme.d, "+
		"?create acme, ?create acmes.a, ?create restoring/beta.b, ?clone debian v2 acme.e, ?clone debian 2 acme.e, ?clone debian v1 e, ?clone beta.a s acme.e, "+
		"?rename acme.a beta.b, ?rename beta.a acme.e, ?resize beta.a 2M, ?rollback beta.a s, ?delete beta.a, ?delete debian v1, "+
		"?undelete beta.gone - acme.e, ?undelete acme.d - beta.d, ?protect acme.a true, ?protect acme.a false, undelete acme.d")
	item := m.Trash()[0].ID
	refused(t, m, byAnn(Command{PurgeTrash: &PurgeTrash{Items: []uint64{item}}}), Missing, "no such item")
	refused(t, m, byAnn(Command{CreateVDI: &CreateVDI{Name: "acme.e", Size: 1, Copies: 2}}), Denied, "no pool")
	refused(t, m, byAnn(Command{ResizeVDI: &ResizeVDI{Name: "acme.a", Size: 512, Sess: 1}}), Denied, "shrink")
	refused(t, m, byAnn(Command{DeleteVDI: &DeleteVDI{Name: "acme.a", Snap: "s", Force: true}}), Denied, "by force")
	must(t, m, byAnn(Command{SetVDI: &SetVDI{Name: "acme.a", Settings: map[string]string{"iops": "100"}}}))

	// The gate's map may be older than these changes.
	revoked, _ := must(t, m, Command{SetGrants: &SetGrants{User: "ann", Revoke: []string{"debian:v1"}}})
	asAnn(t, revoked, "?clone debian v1 acme.e")
	m, _ = must(t, m, Command{SetUser: &SetUser{Name: "ann", Delete: true}})
	asAnn(t, m, "?create acme.e")
	m, _ = must(t, m, Command{SetUser: &SetUser{Name: "ann", Create: true, Tenant: "beta"}})
	asAnn(t, m, "?create acme.e, ?create beta.e")
}

func TestT2Quota(t *testing.T) {
	size, vdis, snapshots := Quota{Size: limit(3 << 20)}, Quota{VDIs: limit(2)}, Quota{Snapshots: limit(2)}
	for _, c := range []struct {
		quota Quota
		lines string
		want  Use
	}{
		{size, "create acme.a, resize acme.a 2M, clone debian v1 acme.b, !create acme.c, !resize acme.b 2M, delete acme.a, resize acme.b 3M, !undelete acme.a", Use{3 << 20, 1, 0}},
		// A name counts at its largest size, and what a rollback replaced returns only if it fits.
		{size, "create acme.a, snapshot acme.a small, resize acme.a 3M, snapshot acme.a large, rollback acme.a small, !create acme.b, " +
			"delete acme.a large, create acme.b, !undo acme.a, !undelete acme.a large", Use{2 << 20, 2, 1}},
		// Snapshots that outlive their VDI keep its place.
		{vdis, "create acme.a, snapshot acme.a s, delete acme.a, create acme.a, !create acme.b, !create restoring/acme.b", Use{2 << 20, 2, 1}},
		// So does a reader, however often the name is used again.
		{vdis, "create acme.a, read acme.a, purge acme.a, create acme.a, read acme.a, purge acme.a, !create acme.a, leave, create acme.a", Use{2 << 20, 2, 0}},
		{Quota{VDIs: limit(1)}, "create acme.a, snapshot acme.a s, read acme.a, delete acme.a, delete acme.a s", Use{1 << 20, 1, 0}},
		{snapshots, "create acme.a, create acme.b, snapshot acme.a s, !close acme.a t acme.b, close acme.b s, !close acme.a t", Use{2 << 20, 2, 2}},
		{Quota{Snapshots: limit(0)}, "create acme.a, !snapshot acme.a s", Use{1 << 20, 1, 0}},
		// An operator is never refused, and the tenant may do what raises no exceeded figure.
		{vdis, "+create acme.a, +create acme.b, +create acme.c, +create acme.d, resize acme.a 2M, snapshot acme.a s, rename acme.a acme.e, delete acme.b, !create acme.b", Use{4 << 20, 3, 1}},
	} {
		m := asAnn(t, withTenants(t, c.quota), c.lines)
		if got := m.UseOf("acme"); got != c.want || m.TenantUses()[0].Used != got || m.View(m.Access.User("ann")).UseOf("acme") != got {
			t.Errorf("%s: %+v, want %+v", c.lines, got, c.want)
		}
	}
	m := asAnn(t, withTenants(t, size), "create acme.a")
	refused(t, m, byAnn(Command{CreateVDI: &CreateVDI{Name: "acme.b", Size: 2560 << 10}}), OverQuota, "limit of 3M and uses 1M, so it cannot have 2.5M more")
}

func TestSizesDoNotWrapAround(t *testing.T) {
	var sum tally
	for i := range 1025 {
		sum.add(fmt.Sprint(i), &VDI{Size: SizeMax}, NewestLevel)
	}
	if sum.Size != math.MaxUint64 {
		t.Errorf("the sum is %d", sum.Size)
	}
}

func TestT3TheTrashHasTheSameLimits(t *testing.T) {
	const others = "+create beta.a, +delete beta.a, "
	for lines, want := range map[string]string{
		"create acme.a, delete acme.a, create acme.b, delete acme.b":                                              "vdi:acme.a:1 vdi:acme.b:1",
		"create acme.a, delete acme.a, create acme.b, delete acme.b, create acme.a, delete acme.a":                "vdi:acme.b:1 vdi:acme.a:1",
		"create acme.a, snapshot acme.a s, rollback acme.a s, rollback acme.a s, rollback acme.a s":               "rollback:acme.a:1 rollback:acme.a:1",
		"create acme.a, delete acme.a, +create acme.b, +snapshot acme.b s, +snapshot acme.b t, delete-all acme.b": "vdi:acme.b:3",
		// Neither an operator's deletions nor a purge make room.
		"+create acme.a, +delete acme.a, +create acme.b, +delete acme.b, +create acme.c, +delete acme.c, create acme.d, purge acme.d": "vdi:acme.a:1 vdi:acme.b:1 vdi:acme.c:1",
	} {
		m := asAnn(t, withTenants(t, Quota{VDIs: limit(2), Snapshots: limit(1)}), others+lines)
		if got := trashWords(m); got != "vdi:beta.a:1 "+want {
			t.Errorf("%s: the trash has %s, want %s", lines, got, want)
		}
	}
}

func TestAViewPredictsWhatTheTrashPurges(t *testing.T) {
	const two = "+create beta.a, +delete beta.a, create acme.a, delete acme.a, create acme.b, snapshot acme.b s, rollback acme.b s"
	m := asAnn(t, withTenants(t, Quota{VDIs: limit(2)}), two+", create acme.c")
	view := reread(t, m.View(m.Access.User("ann")))
	for _, c := range []struct {
		Command
		want string
	}{
		{Command{DeleteVDI: &DeleteVDI{Name: "acme.c"}}, "acme.a"},
		{Command{Rollback: &Rollback{Name: "acme.b", Snap: "s"}}, "acme.a"},
		{Command{Rollback: &Rollback{Name: "acme.b", Undo: true}}, ""},
		{Command{DeleteVDI: &DeleteVDI{Name: "acme.c", Purge: true}}, ""},
		{Command{DeleteVDI: &DeleteVDI{Name: "acme.missing"}}, ""},
	} {
		got := ""
		for _, it := range view.CrowdedOut(c.Command) {
			got += it.Name
		}
		next, _ := m.Apply(m.Index+1, new(byAnn(c.Command)))
		if purged := len(next.TrashOf("acme.a")) == 0; got != c.want || purged != (got != "") {
			t.Errorf("%+v %+v: predicted %q, want %q; acme.a was purged: %v", c.DeleteVDI, c.Rollback, got, c.want, purged)
		}
	}
}

func TestT4ViewsHoldNothingOfOthers(t *testing.T) {
	// An operator has moved a VDI of beta, with a rollback in the trash, to acme.
	m := after(t, withTenants(t, Quota{}), "create beta.base, snapshot beta.base beta-tag, clone beta.base beta-tag beta.a, snapshot beta.a s, rollback beta.a s, "+
		"rename beta.a acme.a, create beta.gone, delete beta.gone, clone debian v1 beta.clone")
	read := func(name, snap, client string) Command {
		return Command{OpenRead: &OpenRead{Name: name, Snap: snap, Client: client, Owner: client, Holder: Member{Node: NoNode}}}
	}
	for _, c := range []Command{read("debian", "v1", "bob/1"), read("debian", "v1", "backup"), read("acme.a", "s", "bob/1"), read("acme.a", "s", "root"), read("debian", "v1", "ann/1"),
		attribute("debian", "beta", "beta"), {SetVDI: &SetVDI{Name: "debian", Settings: map[string]string{GuestSetting: "beta", MirrorSetting: "beta"}}}} {
		m, _ = must(t, m, c)
	}
	view := reread(t, m.View(m.Access.User("ann")))
	for _, word := range []string{"beta", "bob", "backup", `"v2"`} {
		if b := written(t, view); strings.Contains(string(b), word) {
			t.Errorf("the view has %s: %s", word, b)
		}
	}
	if _, err := view.Lookup("debian", "v1"); err != nil || view.Working("debian") != nil || trashWords(view) != "rollback:acme.a:1" || len(view.Sessions) != 2 {
		t.Errorf("the view lacks something, or has too much: %s", written(t, view))
	}
	if vid := m.Working("acme.a").Vid; len(view.Chain(vid)) != len(m.Chain(vid)) {
		t.Error("the view lacks ancestors")
	}

	m, _ = must(t, m, grant("debian", false))
	if view := m.View(m.Access.User("ann")); view.Working("debian").Settings != nil || view.Mirrors != nil {
		t.Errorf("the view has the settings of an image: %s", written(t, view))
	}
	m, _ = must(t, m, Command{SetGrants: &SetGrants{User: "bob", Grant: []Grant{{Pattern: "acme.a:s"}}}})
	if _, res := m.Apply(m.Index+1, new(byAnn(Command{RenameVDI: &RenameVDI{Name: "acme.a", New: "acme.b"}}))); res.Code != Busy || strings.Contains(res.Error, "bob") {
		t.Errorf("a rename that takes Bob's right away: %v", res.Err())
	}
}

func TestChangesOfTenants(t *testing.T) {
	m := withTenants(t, Quota{Size: limit(1), VDIs: limit(2)})
	for text, c := range map[string]Command{
		"exists already":      {SetTenant: &SetTenant{Tenant: "acme", Create: true}},
		"Invalid tenant name": {SetTenant: &SetTenant{Tenant: "a.b", Create: true}},
		"up to 14":            {SetTenant: &SetTenant{Tenant: "fifteen-letters", Create: true}},
		"there is no tenant":  {SetUser: &SetUser{Name: "eve", Create: true, Tenant: "none"}},
		"still has users":     {SetTenant: &SetTenant{Tenant: "acme", Delete: true}},
		"has no limit":        {SetTenant: &SetTenant{Tenant: "acme", Unlimited: []string{"iops"}}},
		"set and removed":     {SetTenant: &SetTenant{Tenant: "acme", Quota: Quota{VDIs: limit(1)}, Unlimited: []string{"vdis"}}},
		"too large":           {SetTenant: &SetTenant{Tenant: "acme", Quota: Quota{Size: limit(math.MaxUint64)}}},
		"only a new user":     {SetUser: &SetUser{Name: "bob", Tenant: "acme"}},
		"the role client":     {SetUser: &SetUser{Name: "ann", Role: Reader}},
		"only for reading":    grant("debian", true),
	} {
		if _, res := apply(t, m, &c); !strings.Contains(res.Error, text) {
			t.Errorf("%q, want %s", res.Error, text)
		}
	}
	m, _ = must(t, m, Command{SetTenant: &SetTenant{Tenant: "acme", Quota: Quota{Snapshots: limit(0)}, Unlimited: []string{"size"}}})
	if got := reread(t, m).Tenant("acme").Quota.String(); got != "2 VDIs, 0 snapshots" {
		t.Errorf("the quota is %s", got)
	}
	m, _ = must(t, asAnn(t, m, "create acme.a"), Command{SetUser: &SetUser{Name: "ann", Delete: true}})
	if m, _ = must(t, m, Command{SetTenant: &SetTenant{Tenant: "acme", Delete: true}}); m.Tenant("acme") != nil || m.Working("acme.a") == nil {
		t.Error("a deleted tenant must be gone, and leave its VDIs")
	}
}

func TestT5HostsBelongToOneTenant(t *testing.T) {
	c := &portalCluster{t, asAnn(t, withTenants(t, Quota{}), "create acme.a, snapshot acme.a s, +create beta.a")}
	c.m.Trust = &Trust{Mode: RequireTLS, Authority: []byte{1}, Secret: Secret{ID: "secret"}}
	do := func(cmd Command, code Code, text string) {
		t.Helper()
		var res Result
		if c.m, res = c.m.Apply(c.m.Index+1, &cmd); res.Code != code || !strings.Contains(res.Error, text) {
			t.Fatalf("code %d, %q; want code %d, %q", res.Code, res.Error, code, text)
		}
	}
	host := func(tenant, nqn string, noAuth, remove bool) Command {
		return Command{SetTenantHost: &SetTenantHost{Tenant: tenant, Host: nqn, NoAuth: noAuth, Remove: remove}}
	}
	exempt := byAnn(c.grant("acme.a", hostA))
	exempt.GrantHost.NoAuth = true
	do(Command{SetPortal: &SetPortal{By: c.m.Current(0), Addr: "10.0.0.1:4420"}}, OK, "")
	do(byAnn(c.grant("acme.a", hostA)), Denied, "does not belong")
	do(host("acme", hostA, false, false), OK, "")
	do(host("beta", hostA, false, false), Exists, "belongs to tenant acme")
	do(c.grant("beta.a", hostA), Busy, "could use beta.a")
	do(c.grant("beta.a", hostB), OK, "")
	do(host("acme", hostB, false, false), Busy, "could use beta.a")

	do(exempt, Denied, "must authenticate")
	do(host("acme", hostA, true, false), OK, "")
	do(exempt, OK, "")
	do(host("acme", hostA, false, false), OK, "")
	if x := c.m.ExportOf(c.m.Working("acme.a")); x.Host(hostA).NoAuth {
		t.Error("the exemption has outlived the operator's consent")
	}

	// The grant binds the tenant as it does an operator (NV7), and the VDI cannot leave with it.
	do(byAnn(Command{DeleteVDI: &DeleteVDI{Name: "acme.a", Force: true}}), Busy, "is exported")
	do(byAnn(Command{Rollback: &Rollback{Name: "acme.a", Snap: "s"}}), Busy, "is exported")
	do(byAnn(Command{OpenSess: &OpenSess{Name: "acme.a", Client: "ann/1", Holder: Member{Node: NoNode}}}), Busy, "is exported")
	do(byAnn(Command{OpenSess: &OpenSess{Name: "acme.a", Client: "ann/1", Holder: Member{Node: NoNode}, Portal: true}}), Stale, "not to hold")
	do(Command{RenameVDI: &RenameVDI{Name: "acme.a", New: "beta.b"}}, Busy, "could use beta.b")
	do(host("acme", hostA, false, true), Busy, "revoke that first")
	do(byAnn(Command{RevokeHost: &RevokeHost{Name: "acme.a", Host: hostA}}), OK, "")
	do(host("acme", hostA, false, true), OK, "")
	if c.m.HostSerials[hostA] == 0 {
		t.Error("the tenant still knows the host's secrets")
	}
}
