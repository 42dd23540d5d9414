package state

import "testing"

func TestT10ProtectionKeepsTheRulesSnapshots(t *testing.T) {
	m := asAnn(t, withTerms(t, SetTenant{MaySet: &[]string{SnapshotsSetting}}), "create acme.a, snapshot acme.a own")
	m, _ = must(t, m, vdiSetting("acme.a", SnapshotsSetting, "24 hourly"))
	m, _ = must(t, m, vdiSetting("acme.a", ProtectedSetting, "true"))
	m, res := must(t, m, Command{CloseVDI: &CloseVDI{Name: "acme.a", Tag: "auto", ByRule: m.Working("acme.a").Gen}})
	freeze, all := &FreezeVDI{Vid: res.Vid, Closing: res.Index}, []Member{}
	for _, g := range m.PoolGroups(m.VDI(res.Vid).Pool) {
		freeze.Terms = append(freeze.Terms, g.Term)
	}
	m, _ = must(t, m, Command{FreezeVDI: freeze})
	purge := Command{DeleteVDI: &DeleteVDI{Name: "acme.a", Snap: "auto", Purge: true}}
	must(t, m, byAnn(purge)) // level 5 is frozen

	for _, n := range m.Nodes {
		all = append(all, m.Current(n.ID))
	}
	m, _ = must(t, m, Command{Raise: &Raise{Level: 6, Members: all}})
	refused(t, m, byAnn(purge), Denied, "delete them")
	refused(t, m, byAnn(vdiSetting("acme.a", SnapshotsSetting, "1 hourly")), Denied, "change that rule")
	refused(t, m, byAnn(Command{ChangeKey: &ChangeKey{Name: "acme.a"}}), Denied, "change its key")
	refused(t, m, byAnn(Command{DeleteVDI: &DeleteVDI{Name: "acme.a", Snapshots: m.Index, Purge: true}}), Busy, "protected")
	asAnn(t, m, "delete acme.a own")
	must(t, m, purge)
	m, _ = must(t, m, vdiSetting("acme.a", ProtectedSetting, "false"))
	must(t, m, byAnn(purge))
}
