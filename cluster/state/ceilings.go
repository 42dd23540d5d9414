package state

import (
	"cmp"
	"maps"
	"slices"
)

// The I/O limits that operators set are ceilings for a tenant (T7). Tenant.Ceilings holds for each
// of its VDIs. VDI.Ceilings has what an operator set on one VDI, which takes precedence.

// CeilingOf returns the most that the tenant's users get of a VDI or a snapshot. t may be nil.
func (t *Tenant) CeilingOf(v *VDI) DiskLimits {
	if t == nil {
		return DiskLimits{}
	}
	return limitsIn(func(key string) string { return t.ceiling(v, key) })
}

func (t *Tenant) ceiling(v *VDI, key string) string {
	if !ownedBy(t.Name, v.Name) {
		return t.Ceilings[key]
	}
	return cmp.Or(v.Ceilings[key], t.Ceilings[key])
}

// LimitsOf returns the limits for a client that has this map: those of the VDI, held to its
// ceiling. Operators read snapshots and restore backups without one.
func (m *Map) LimitsOf(v *VDI) DiskLimits {
	tenant := m.ViewerTenant()
	if tenant == "" && v.State <= Closing && !v.BackupHelper() {
		tenant = TenantOf(v.Name)
	}
	t := m.Tenant(tenant)
	top := t.CeilingOf(v)
	if top == (DiskLimits{}) {
		return v.Limits()
	}
	l := limitsIn(func(key string) string { return cmp.Or(v.Settings[key], t.ceiling(v, key)) })
	return DiskLimits{min(l.IOPS, cmp.Or(top.IOPS, l.IOPS)), min(l.Bandwidth, cmp.Or(top.Bandwidth, l.Bandwidth)), min(l.Burst, top.Burst)}
}

// ceilingsOf returns the tenants of the working VDIs in a list, with only their names and ceilings.
// Clients enforce the limits, so every view that has a VDI needs them.
func (m *Map) ceilingsOf(vdis []*VDI) (list []*Tenant) {
	owners := map[string]bool{}
	for _, v := range vdis {
		if v.State <= Closing {
			owners[TenantOf(v.Name)] = true
		}
	}
	for _, t := range m.Tenants {
		if owners[t.Name] {
			list = append(list, &Tenant{Name: t.Name, Ceilings: t.Ceilings})
		}
	}
	return list
}

// noteSetter records who has given v the settings that a command names. It refuses a tenant a
// limit above the ceiling.
func (e *edit) noteSetter(v *VDI, c *SetVDI) *Error {
	if !e.m.AtLevel(5) {
		return nil
	}
	t := e.m.Tenant(TenantOf(v.Name))
	for _, key := range slices.Sorted(maps.Keys(c.Settings)) {
		value := v.Settings[key]
		switch {
		case key == SnapshotsSetting:
			own := e.tenant != nil || c.Restored && t != nil && slices.Contains(t.MaySet, key)
			v.OwnRule = own && value != "" && value != t.Defaults[key]
		case !isLimit(key):
		case t == nil:
			v.Ceilings = withSetting(v.Ceilings, key, "")
		case e.tenant == nil && c.Restored:
		case e.tenant == nil:
			v.Ceilings = withSetting(v.Ceilings, key, value)
		case t.exceedsCeiling(v, key):
			return refuse(Denied, "an operator has limited %s of %s to %s: a tenant can only set a lower value",
				key, v.Name, cmp.Or(t.ceiling(v, key), burstMin.String()))
		}
	}
	return nil
}

// exceedsCeiling reports whether a setting of v asks for more than the ceiling, or has removed an
// operator's limit.
func (t *Tenant) exceedsCeiling(v *VDI, key string) bool {
	if v.Settings[key] == "" {
		return v.Ceilings[key] != ""
	}
	own := limitsIn(func(key string) string { return cmp.Or(v.Settings[key], t.ceiling(v, key)) })
	switch top := t.CeilingOf(v); key {
	case "iops":
		return top.IOPS != 0 && own.IOPS > top.IOPS
	case "bandwidth":
		return top.Bandwidth != 0 && own.Bandwidth > top.Bandwidth
	default:
		return top.Burst != 0 && own.Burst > top.Burst
	}
}
