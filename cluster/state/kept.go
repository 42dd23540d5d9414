package state

import "slices"

// From level 6 on, a protected VDI keeps the snapshots of an operator's rule from its tenant (T10).
// The tenant can neither delete nor roll back a protected VDI, so these checks close the other
// ways. From level 12 on, the snapshots that an operator has protected or backed up are kept too.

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
	v, err := m.Lookup(c.Name, c.Snap)
	switch {
	case err != nil:
		return nil
	case m.keptFromTenant(v):
		return m.checkUnkept(c.Name, "delete them")
	case v.protectedByOperator():
		return refuse(Denied, "an operator has protected %s, so a tenant cannot delete it: ask an operator", v.Address())
	case m.AtLevel(12) && m.baseOfBackups(v):
		return refuse(Denied, "an operator's backups need %s, and the next one replaces it: a tenant can delete it only with its VDI", v.Address())
	}
	return nil
}

// baseOfBackups reports whether an operator's backup run has taken v, and will build on it.
func (m *Map) baseOfBackups(v *VDI) bool {
	work, ofRun := m.Working(v.Name), runTag().MatchString(v.Tag) && !v.ByTenant && v.Origin == ""
	return ofRun && work != nil && work.ExpectsBackup()
}

// checkKeyUnkept refuses another key, which would lock the operator out of its snapshots.
func (m *Map) checkKeyUnkept(name string) error {
	if slices.ContainsFunc(m.Snapshots(name), (*VDI).protectedByOperator) {
		return refuse(Denied, "an operator has protected a snapshot of %s, so a tenant cannot change its key: ask an operator", name)
	}
	return m.checkUnkept(name, "change its key")
}

// checkRuleUnkept refuses another rule, which would delete them.
func (m *Map) checkRuleUnkept(c *SetVDI) error {
	if _, set := c.Settings[SnapshotsSetting]; set {
		return m.checkUnkept(c.Name, "change that rule")
	}
	return nil
}
