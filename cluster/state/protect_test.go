package state

import "testing"

func protection(name, snap, value string) Command {
	return Command{SetVDI: &SetVDI{Name: name, Snap: snap, Settings: map[string]string{ProtectedSetting: value}}}
}

// completed takes the snapshot that c begins.
func completed(t *testing.T, m *Map, c Command) *Map {
	m, res := must(t, m, c)
	f := &FreezeVDI{Vid: m.Working(c.CloseVDI.Name).Vid, Closing: res.Index}
	for _, g := range m.Groups {
		f.Terms = append(f.Terms, g.Term)
	}
	m, _ = must(t, m, Command{FreezeVDI: f})
	return m
}

func TestNothingDeletesAProtectedSnapshot(t *testing.T) {
	m, _ := must(t, story(t, 12, "create a"), vdiSetting("a", SnapshotsSetting, "5 minutely"))
	m = completed(t, m, Command{CloseVDI: &CloseVDI{Name: "a", Tag: "x", ByRule: m.Working("a").Gen, Minutely: true}})
	snap := []VidGen{layerOf(m.Snapshots("a")[0])}
	protected, _ := must(t, m, protection("a", "x", "true"))
	released, _ := must(t, protected, protection("a", "x", "false"))
	for i, x := range []struct {
		cmd  Command
		code Code
	}{
		{Command{DeleteVDI: &DeleteVDI{Name: "a", Snap: "x"}}, Busy},
		{Command{DeleteVDI: &DeleteVDI{Name: "a", Snap: "x", Force: true, Purge: true}}, Busy},
		{Command{DeleteVDI: &DeleteVDI{Name: "a", Snap: "x", ByRule: snap[0].Gen}}, Busy},
		{Command{DeleteVDI: &DeleteVDI{Name: "a", Snapshots: released.Index, Force: true}}, Busy},
		{Command{DeleteVDI: &DeleteVDI{Name: "a", Minutely: true, Purge: true}}, OK},
		{Command{ExpireMinutely: &ExpireMinutely{Snapshots: snap}}, OK},
		{Command{YieldHistory: &YieldHistory{Pools: []uint16{0}, Snapshots: snap}}, OK},
		{Command{Format: &Format{Cluster: "again", Copies: 1, PGs: 1, Force: true, Level: 12}}, Busy},
	} {
		next, res := reread(t, protected).Apply(released.Index+1, &x.cmd)
		if v, _ := next.Lookup("a", "x"); res.Code != x.code || !v.Protected() {
			t.Errorf("case %d: %+v leaves %+v", i, res, v)
		}
		next, _ = must(t, released, x.cmd)
		if v, _ := next.Lookup("a", "x"); v != nil {
			t.Errorf("case %d does not delete a snapshot that is not protected", i)
		}
	}
	for _, cmd := range []Command{{Rollback: &Rollback{Name: "a", Snap: "x"}}, {CloneVDI: &CloneVDI{Name: "a", Snap: "x", New: "b"}}} {
		if next, res := must(t, protected, cmd); next.VDI(res.Vid).Protected() {
			t.Errorf("%s has the protection of its snapshot", next.VDI(res.Vid).Name)
		}
	}
}

func TestProtectionAtAStandby(t *testing.T) {
	s := newDiskSite(t, "a", 12)
	s.mustPull(s.asStandby(t).mirrorSite)
	refused(t, s.m, protection(theDisk, s.set().Round, "true"), Invalid, "belongs to a mirror")
	s.must(Command{MirrorKeep: &MirrorKeep{Set: "shop", Rule: "2 hourly"}})
	s.must(Command{MirrorRemember: &MirrorRemember{Set: "shop"}})
	moment := s.m.Moments("shop")[0].Tag()
	s.must(protection(theDisk, moment, "true"))
	s.must(Command{MirrorKeep: &MirrorKeep{Set: "shop"}})
	if s.m.Moment("shop", moment) == nil {
		t.Error("a protected moment has expired")
	}
	s.must(Command{MirrorPromote: &MirrorPromote{Set: "shop", Force: true, To: moment}})
	s.must(Command{MirrorEnd: &MirrorEnd{Set: "shop"}})
}

func TestT10AnOperatorsProtectionBindsTheTenant(t *testing.T) {
	m := asAnn(t, raisedTo12(t, withTerms(t, SetTenant{MaySet: &[]string{ProtectedSetting}})), "create acme.a, snapshot acme.a s")
	own, _ := must(t, m, byAnn(protection("acme.a", "s", "true")))
	must(t, own, byAnn(protection("acme.a", "s", "false")))

	m, _ = must(t, own, protection("acme.a", "s", "true"))
	m, _ = must(t, m, byAnn(protection("acme.a", "s", "true")))
	refused(t, m, byAnn(protection("acme.a", "s", "false")), Denied, "only an operator")
	refused(t, m, byAnn(Command{DeleteVDI: &DeleteVDI{Name: "acme.a", Snap: "s"}}), Denied, "ask an operator")
	refused(t, m, byAnn(Command{DeleteVDI: &DeleteVDI{Name: "acme.a", Snapshots: m.Index}}), Busy, "acme.a:s is protected")
	refused(t, m, byAnn(Command{ChangeKey: &ChangeKey{Name: "acme.a"}}), Denied, "change its key")
	m = asAnn(t, m, "delete acme.a, create acme.a")
	left := outlivedName("acme.a", m.Index)
	refused(t, m, byAnn(protection(left, "s", "false")), Denied, "")
	must(t, m, protection(left, "s", "false"))
}

func TestT10TheBaseOfBackupsGoesOnlyWithItsVDI(t *testing.T) {
	const tag, ownTag = "backup-x-0123abcd-2027-01-04T140230Z", "backup-y-0123abcd-2027-01-04T140230Z"
	m := asAnn(t, withTerms(t, SetTenant{}), "create acme.a")
	m = frozen(t, completed(t, m, byAnn(Command{CloseVDI: &CloseVDI{Name: "acme.a", Tag: ownTag}})), "acme.a", tag)
	asAnn(t, m, "delete acme.a "+tag) // below level 12
	m = raisedTo12(t, m)
	asAnn(t, m, "?delete acme.a "+tag+", delete acme.a "+ownTag+", delete acme.a, delete acme.a "+tag)
	must(t, m, byAnn(Command{DeleteVDI: &DeleteVDI{Name: "acme.a", Snapshots: m.Index}}))
}

func TestAnOperatorsSnapshotCountsWhileItsTenantProtectsIt(t *testing.T) {
	const tag = "backup-x-0123abcd-2027-01-04T140230Z"
	m := raisedTo12(t, withTerms(t, SetTenant{MaySet: &[]string{ProtectedSetting}, Quota: Quota{Snapshots: new(uint64(1))}}))
	m = frozen(t, asAnn(t, m, "create acme.a"), "acme.a", tag)
	protect := byAnn(protection("acme.a", tag, "true"))

	full := asAnn(t, m, "snapshot acme.a s")
	refused(t, full, protect, OverQuota, "a limit of 1 snapshot")
	must(t, full, byAnn(protection("acme.a", "s", "true")))

	protected, _ := must(t, m, protect)
	asAnn(t, protected, "!snapshot acme.a s")
	for _, c := range []Command{byAnn(protection("acme.a", tag, "false")), protection("acme.a", tag, "true")} {
		next, _ := must(t, protected, c)
		asAnn(t, next, "snapshot acme.a s")
	}

	over, _ := must(t, m, Command{SetTenant: &SetTenant{Tenant: "acme", Quota: Quota{Stored: new(uint64(1))}}})
	over, _ = must(t, over, Command{RecordHoldings: &RecordHoldings{[]Measured{{Tenant: "acme", Holds: Holdings{Snapshots: 2}}}}})
	refused(t, over, protect, OverQuota, "cannot keep more data")
}
