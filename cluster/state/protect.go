package state

import (
	"fmt"
	"slices"
)

// ProtectedSetting is the key of the setting that refuses a disk's deletion and rollback. From
// level 12 on a snapshot can have it too, and then no command deletes that snapshot.
const ProtectedSetting = "protected"

func parseProtected(value string) (string, error) {
	switch value {
	case "true":
		return value, nil
	case "false":
		return "", nil
	}
	return "", fmt.Errorf("protected is true or false, not %.60q", value)
}

// Protected reports whether a VDI or a snapshot has the setting. v may be nil.
func (v *VDI) Protected() bool { return v != nil && v.Settings[ProtectedSetting] != "" }

// CheckUnprotected refuses to delete or roll back a protected VDI, or to delete a protected
// snapshot. v may be nil.
func (v *VDI) CheckUnprotected() error {
	switch {
	case !v.Protected():
		return nil
	case v.SnapID != 0:
		return refuse(Busy, "snapshot %s is protected: first give it the setting protected=false", v.Address())
	}
	return refuse(Busy, "VDI %s is protected: first give it the setting protected=false", v.Name)
}

// setSnapshot is setVDI for a snapshot, which has no other setting than its protection.
func (e *edit) setSnapshot(c *SetVDI) *Error {
	value, named := c.Settings[ProtectedSetting]
	if !named || len(c.Settings)+len(c.Attributes)+len(c.Remove) > 1 {
		return refuse(Invalid, "a snapshot has only the setting protected: all others belong to its VDI")
	}
	value, err := ParseDiskSetting(ProtectedSetting, value)
	if err != nil {
		return asError(err)
	}
	v, err := e.m.Lookup(c.Name, c.Snap)
	if err != nil {
		return asError(err)
	}
	internal := v.Mirror != "" || v.Temporary() || v.BackupHelper()
	switch {
	case value != "" && internal:
		return refuse(Invalid, "%s belongs to a mirror, a copy or a restore, which must be able to delete it: clone it, or take a snapshot of your own", v.Address())
	case e.tenant != nil && v.protectedByOperator() && value == "":
		return refuse(Denied, "an operator has protected %s, so only an operator can end that", v.Address())
	}
	own := value != "" && e.tenant != nil && !v.protectedByOperator()
	v = e.vdi(v.Vid)
	v.Settings, v.OwnProtection = withSetting(v.Settings, ProtectedSetting, value), own
	e.putVDI(v)
	e.revise(c.Name)
	e.res.Vid = v.Vid
	return nil
}

func (v *VDI) protectedByOperator() bool { return v.SnapID != 0 && v.Protected() && !v.OwnProtection }

// noteProtected is called for each entry that a command replaces. Whatever the command is, it is
// refused if it deletes a protected snapshot.
func (e *edit) noteProtected(was, v *VDI) {
	if was.State == Frozen && v.State == Deleted && e.protected == nil {
		e.protected = asError(was.CheckUnprotected())
	}
}

// hasProtected reports whether one of the snapshots is protected.
func hasProtected(snapshots []*VDI) bool { return slices.ContainsFunc(snapshots, (*VDI).Protected) }

// checkNoneProtected refuses to format a cluster again while it has a protected VDI or snapshot.
func (m *Map) checkNoneProtected() *Error {
	for _, v := range m.VDIs {
		if err := v.CheckUnprotected(); err != nil {
			return asError(err)
		}
	}
	return nil
}
