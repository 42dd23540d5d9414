package state

import "slices"

// From level 6 on, a protected VDI keeps the snapshots of an operator's rule from its tenant (T10).
// The tenant can neither delete nor roll back a protected VDI, so these checks close the other
// ways.

// keptFromTenant reports whether v is such a snapshot.
func (m *Map) keptFromTenant(v *VDI) bool {
	return m.AtLevel(6) && v.State == Frozen && v.ByRule && !v.ByTenant && m.Working(v.Name).CheckUnprotected() != nil
}

// checkUnkept refuses a tenant an action on a VDI that has such snapshots.
func (m *Map) checkUnkept(name, action string) error {
	if slices.ContainsFunc(m.Snapshots(name), m.keptFromTenant) {
		return refuse(Denied, "%s is protected and has snapshots of an operator's rule, so a tenant cannot %s: ask an operator", name, action)
	}
	return nil
}

func (m *Map) checkSnapshotUnkept(c *DeleteVDI) error {
	if v, err := m.Lookup(c.Name, c.Snap); err == nil && m.keptFromTenant(v) {
		return m.checkUnkept(c.Name, "delete them")
	}
	return nil
}

// checkRuleUnkept refuses another rule, which would delete them.
func (m *Map) checkRuleUnkept(c *SetVDI) error {
	if _, set := c.Settings[SnapshotsSetting]; set {
		return m.checkUnkept(c.Name, "change that rule")
	}
	return nil
}
