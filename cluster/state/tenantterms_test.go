package state

import (
	"maps"
	"testing"
	"time"
)

// withTerms is withTenants at level 5, after a change of acme.
func withTerms(t *testing.T, c SetTenant) *Map {
	m, all := withTenants(t, Quota{}), []Member{}
	for _, n := range m.Nodes {
		all = append(all, m.Current(n.ID))
	}
	c.Tenant = "acme"
	m, _ = must(t, m, Command{Raise: &Raise{Level: 5, Members: all}})
	m, _ = must(t, m, Command{SetTenant: &c})
	return reread(t, m)
}

func vdiSetting(name, key, value string) Command {
	return Command{SetVDI: &SetVDI{Name: name, Settings: map[string]string{key: value}}}
}

func measured(t *testing.T, m *Map, stored uint64) *Map {
	m, _ = must(t, m, Command{RecordHoldings: &RecordHoldings{[]Measured{{"acme", Holdings{VDIs: stored}, m.Tenant("acme").Allowed}, {Tenant: "gone"}}}})
	return m
}

func TestT6StoredBytes(t *testing.T) {
	m := withTerms(t, SetTenant{Quota: Quota{Stored: limit(10 << 20)}})
	// Each layer may take 3 MiB.
	m = asAnn(t, m, "create acme.a, snapshot acme.a s, create acme.b, snapshot acme.a t, delete acme.b, delete acme.a t")
	create := byAnn(Command{CreateVDI: &CreateVDI{Name: "acme.c", Size: 1 << 20}})
	refused(t, m, create, Busy, textMeasuring)
	newer := raisedTo12(t, m) // results have a blocker from level 6 on
	if _, res := newer.Apply(newer.Index+1, &create); !res.MetMeasuring() || !m.RulePauses(m.Working("acme.a")) {
		t.Fatalf("with 12 MiB that were not measured: %v", res.Err())
	}
	m = asAnn(t, measured(t, m, 10<<20), "rollback acme.a s")
	if !m.Tenant("acme").AwaitsMeasuring() {
		t.Error("a rollback's new layer is not counted")
	}
	m = asAnn(t, measured(t, m, 10<<20+1), "!create acme.c, !create restoring/acme.c, !clone acme.a s acme.c, !snapshot acme.a u, !resize acme.a 2M, !rollback acme.a s, "+
		"!undo acme.a, !undelete acme.b, !undelete acme.a t, resize acme.a 1M, rename acme.a acme.d, +snapshot acme.d u, delete acme.d u")
	must(t, m, byAnn(Command{Rollback: &Rollback{Name: "acme.d", Snap: "s", Purge: true}}))
	m, _ = must(t, m, Command{SetTenant: &SetTenant{Tenant: "acme", Unlimited: []string{StoredLimit}}})
	asAnn(t, m, "snapshot acme.d v")
}

func TestT7Ceilings(t *testing.T) {
	m := asAnn(t, withTerms(t, SetTenant{Ceilings: map[string]string{"iops": "1000"}}), "create acme.a, +create beta.a")
	expect := func(name string, want DiskLimits) {
		t.Helper()
		if got := reread(t, m).LimitsOf(m.Working(name)); got != want {
			t.Errorf("%s has %+v, want %+v", name, got, want)
		}
		host := &User{Name: "host", Role: Client, Grants: []Grant{{Pattern: "*", Write: true}}}
		scope := Scope{Names: []string{name}}
		for whose, view := range map[string]*Map{"a host": m.View(host), "a host's disk": m.DiskView(host, scope),
			"an operator's disk": m.DiskView(nil, scope), "a reader": m.Listing(&User{Name: "monitor", Role: Reader})} {
			if got := view.LimitsOf(view.Working(name)); got != want {
				t.Errorf("%s has %+v in the view of %s, want %+v", name, got, whose, want)
			}
		}
	}
	expect("acme.a", DiskLimits{1000, 0, burstMin})
	expect("beta.a", DiskLimits{})
	other := &User{Name: "other", Role: Client, Grants: []Grant{{Pattern: "beta.*", Write: true}}}
	if m.View(other).Tenant("acme") != nil {
		t.Error("a host sees a tenant of which it has no VDI")
	}
	refused(t, m, byAnn(vdiSetting("acme.a", "iops", "1001")), Denied, "to 1000")
	refused(t, m, byAnn(vdiSetting("acme.a", "burst", "24h")), Denied, "to 100ms")
	m, _ = must(t, m, byAnn(vdiSetting("acme.a", "iops", "500")))
	m, _ = must(t, m, byAnn(vdiSetting("acme.a", "bandwidth", "1M")))
	expect("acme.a", DiskLimits{500, 1 << 20, burstMin})
	m, _ = must(t, m, Command{SetTenant: &SetTenant{Tenant: "acme", Ceilings: map[string]string{"iops": "200"}}})
	expect("acme.a", DiskLimits{200, 1 << 20, burstMin})

	// What an operator sets on one VDI stays with it.
	m, _ = must(t, m, vdiSetting("acme.a", "iops", "4000"))
	m = asAnn(t, m, "snapshot acme.a s, rollback acme.a s")
	expect("acme.a", DiskLimits{4000, 1 << 20, burstMin})
	m, _ = must(t, m, vdiSetting("acme.a", "iops", "5000")) // the trash still has the older ceiling
	m = asAnn(t, m, "undo acme.a, delete acme.a, undelete acme.a, rename acme.a acme.b, clone acme.b s acme.c")
	expect("acme.b", DiskLimits{5000, 1 << 20, burstMin})
	expect("acme.c", DiskLimits{200, 0, burstMin})
	refused(t, m, byAnn(vdiSetting("acme.b", "iops", "")), Denied, "to 5000")
	m, _ = must(t, m, byAnn(vdiSetting("acme.b", "iops", "10")))
	must(t, m, byAnn(vdiSetting("acme.b", "iops", "5000")))

	restored := vdiSetting("acme.c", "iops", "9000")
	restored.SetVDI.Restored = true
	refused(t, m, byAnn(restored), Denied, "to 200")
	m, _ = must(t, m, restored)
	expect("acme.c", DiskLimits{200, 0, burstMin})
	if snap := m.Snapshots("acme.b")[0]; m.Tenant("acme").CeilingOf(snap).IOPS != 200 {
		t.Errorf("a snapshot has kept %v", snap.Ceilings)
	}

	image, _ := m.Lookup("debian", "v1")
	if m.LimitsOf(m.Snapshots("acme.b")[0]) != (DiskLimits{}) || m.View(m.Access.User("ann")).LimitsOf(image).IOPS != 200 {
		t.Error("only the tenant's users read snapshots under its ceiling")
	}
}

func TestT8WhatATenantMaySet(t *testing.T) {
	m := asAnn(t, withTerms(t, SetTenant{MaySet: &[]string{"guest", "snapshots", "mirror", "backup"}}), "create acme.a, ?protect acme.a true")
	for key, value := range map[string]string{"guest": "acme.100", "mirror": "acme.100", "snapshots": "2 daily", "backup": "false"} {
		m, _ = must(t, m, byAnn(vdiSetting("acme.a", key, value)))
		must(t, m, byAnn(vdiSetting("acme.a", key, "")))
	}
	refused(t, m, byAnn(vdiSetting("acme.a", "guest", "acme100")), Denied, `begins with "acme."`)
	refused(t, m, byAnn(vdiSetting("acme.a", "mirror", "beta.100")), Denied, `begins with "acme."`)
	for text, c := range map[string]SetTenant{
		"not among":        {MaySet: &[]string{"copies"}},
		"no ceiling":       {Ceilings: map[string]string{"guest": "g"}},
		"no default":       {Defaults: map[string]string{"iops": "100"}},
		"invalid rule":     {Defaults: map[string]string{"snapshots": "often"}},
		"number of copies": {Defaults: map[string]string{"copies": "0"}},
		"either":           {Defaults: map[string]string{"copies": "2", "code": "2:1"}},
	} {
		c.Tenant = "acme"
		refused(t, m, Command{SetTenant: &c}, Invalid, text)
	}
	if m.admitTerms(&SetTenant{Tenant: "acme", Defaults: map[string]string{"code": "4:2"}}) == nil {
		t.Error("three nodes cannot hold the code 4:2")
	}
	m, _ = must(t, m, Command{SetTenant: &SetTenant{Tenant: "acme", MaySet: &[]string{}}})
	refused(t, m, byAnn(vdiSetting("acme.a", "backup", "")), Denied, "ask an operator")
}

func TestEveryNewVDIGetsTheDefaults(t *testing.T) {
	want := map[string]string{"snapshots": "2 daily", "backup": "false", "mirror": "dr"}
	defaults := maps.Clone(want)
	defaults["copies"] = "2"
	m := asAnn(t, withTerms(t, SetTenant{Defaults: defaults}), "create acme.a, +create acme.b, clone debian v1 acme.c, +create x, +rename x acme.d, "+
		"snapshot acme.a s, rollback acme.a s, create restoring/acme.e, +create restoring/acme.f, +snapshot restoring/acme.f s")
	m = asAnn(t, m, "+create acme.h"+ImportSuffix)
	if v := m.Working("acme.h" + ImportSuffix); v.Settings != nil {
		t.Errorf("an incomplete import has %v", v.Settings)
	}
	m = asAnn(t, m, "+rename acme.h"+ImportSuffix+" acme.h")
	staged := m.Working("restoring/acme.e")
	if staged.Settings != nil {
		t.Errorf("an incomplete VDI has %v", staged.Settings)
	}
	m, _ = must(t, m, byAnn(Command{RenameVDI: &RenameVDI{Name: staged.Name, New: "acme.e", Filled: staged.Identity()}}))
	m, _ = must(t, m, Command{RestoreVDI: &RestoreVDI{Name: "acme.f", Tag: "s", Origin: "o", Taken: time.Unix(1, 0)}})
	m, _ = m.Apply(m.Index+1, new(byAnn(Command{Undelete: &Undelete{Name: "acme.a", As: "acme.g", Item: m.Trash()[0].ID}})))
	m = reread(t, m)
	for name, copies := range map[string]int{"acme.a": 2, "acme.b": 2, "acme.c": 3, "acme.d": 3, "acme.e": 2, "acme.f": 2, "acme.g": 2, "acme.h": 2} {
		if v := m.Working(name); !maps.Equal(v.Settings, want) || m.CopiesOf(v) != copies || v.MirrorID == "" {
			t.Errorf("%s has %v and %d copies", name, v.Settings, m.CopiesOf(v))
		}
	}
	for i := len(m.Members("dr")); i < mirrorVDIsMax; i++ {
		m = asAnn(t, m, "create acme."+string(rune(0x100+i)))
	}
	refused(t, m, byAnn(Command{CreateVDI: &CreateVDI{Name: "acme.z", Size: 1}}), Invalid, "more are not possible")
}

func TestSnapshotsForTheOperatorDoNotCount(t *testing.T) {
	const backup = "backup-id-0123abcd-2026-01-02T030405Z"
	m := asAnn(t, withTerms(t, SetTenant{Quota: Quota{Snapshots: limit(1)}, MaySet: &[]string{"snapshots"}, Defaults: map[string]string{"snapshots": "5 daily"}}), "create acme.a")
	byRule := func(tag string, want uint64) {
		t.Helper()
		v := m.Working("acme.a")
		var res Result
		m, res = must(t, m, Command{CloseVDI: &CloseVDI{Name: v.Name, Tag: tag, ByRule: v.Gen}})
		freeze := &FreezeVDI{Vid: v.Vid, Closing: res.Index}
		for _, g := range m.PoolGroups(v.Pool) {
			freeze.Terms = append(freeze.Terms, g.Term)
		}
		closing := m.UseOf("acme").Snapshots
		if m, _ = must(t, m, Command{FreezeVDI: freeze}); closing != want || m.UseOf("acme").Snapshots != want {
			t.Fatalf("after %s: %d and %+v, want %d snapshots", tag, closing, m.UseOf("acme"), want)
		}
	}
	byRule("one", 0)
	m = asAnn(t, m, "+snapshot acme.a "+backup+", +snapshot acme.a mirror-1, snapshot acme.a own, !close acme.a mirror-2")
	byRule("two", 1)
	m, _ = must(t, m, byAnn(vdiSetting("acme.a", "snapshots", "1 daily")))
	if m.RulePauses(m.Working("acme.a")) {
		t.Error("a rule pauses at the limit, before it can replace a snapshot")
	}
	if byRule("three", 2); !m.RulePauses(m.Working("acme.a")) {
		t.Error("the tenant's own rule continues beyond the limit")
	}
}

func TestACopyKeepsTheCeilingsOfItsSite(t *testing.T) {
	a, b := mirrorPair(t)
	raise := &Raise{Level: 5}
	for _, n := range b.m.Nodes {
		raise.Members = append(raise.Members, b.m.Current(n.ID))
	}
	b.must(Command{Raise: raise})
	v := b.m.Working("db") // as a former primary site has it
	v.Ceilings, v.OwnRule = map[string]string{"iops": "100"}, true
	a.write("db", 2)
	b.mustPull(a)
	if v = b.m.Working("db"); v.Ceilings["iops"] != "100" || !v.OwnRule {
		t.Errorf("after a round: %+v", v)
	}
}
