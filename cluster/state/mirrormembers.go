package state

import (
	"fmt"
	"slices"
)

// This file has what the commands on single VDIs must know of mirror sets.

func parseMirror(value string) (string, error) { return value, CheckMirrorSet(value) }

// CheckWritable refuses to change a standby VDI (M1). v may be nil.
func (m *Map) CheckWritable(v *VDI) error {
	if !m.Standby(v) {
		return nil
	}
	s := m.MirrorOf(v)
	if s.HasLeft(v) {
		return refuse(Invalid, "VDI %s is a read-only copy that has left mirror set %s: first remove its setting mirror", v.Name, s.Name)
	}
	return refuse(Invalid, "VDI %s is read-only: this cluster is not the primary site of its mirror set %s", v.Name, s.Name)
}

// CheckMirrors refuses a command that would change a standby VDI (M1), or delete a snapshot that a
// mirror needs (M3). Snapshots and clones of a standby VDI are allowed, and so is moving it to
// another pool or changing its setting backup.
func (m *Map) CheckMirrors(c *Command) error {
	if len(m.Mirrors) == 0 {
		return nil
	}
	name := ""
	switch {
	case c.OpenSess != nil:
		name = c.OpenSess.Name
	case c.ResizeVDI != nil:
		name = c.ResizeVDI.Name
	case c.RenameVDI != nil:
		name = c.RenameVDI.Name
	case c.Rollback != nil:
		name = c.Rollback.Name
	case c.RestoreVDI != nil:
		name = c.RestoreVDI.Name
	case c.SetShared != nil:
		name = c.SetShared.Name
	case c.ChangeKey != nil:
		name = c.ChangeKey.Name
	case c.SetVDI != nil && c.SetVDI.Snap == "" && !m.setsOwnSetting(c.SetVDI):
		if set, ok := c.SetVDI.Settings[MirrorSetting]; !ok || set != "" || !m.hasLeft(c.SetVDI.Name) {
			name = c.SetVDI.Name
		}
	case c.DeleteVDI != nil && c.DeleteVDI.Snap != "":
		return m.checkUnneeded(c.DeleteVDI)
	case c.DeleteVDI != nil && !m.hasLeft(c.DeleteVDI.Name):
		name = c.DeleteVDI.Name
	}
	return m.CheckWritable(m.Working(name))
}

func (m *Map) hasLeft(name string) bool {
	v := m.Working(name)
	return m.Standby(v) && m.MirrorOf(v).HasLeft(v)
}

// checkUnneeded refuses to delete a snapshot that a mirror needs (M3).
func (m *Map) checkUnneeded(c *DeleteVDI) error {
	v, err := m.Lookup(c.Name, c.Snap)
	if err != nil || !m.MirrorKeeps(v) {
		return nil
	}
	if s := m.MirrorSet(v.Mirror); s != nil && s.Role == MirrorDemoted && v.Tag == s.Round {
		return refuse(Busy, "%s is the last snapshot of the demoted mirror set %s, and no other can be taken", v.Address(), v.Mirror)
	}
	if !c.Force {
		return refuse(Busy, "mirror set %s needs %s: without it, the whole VDI may have to be sent again", v.Mirror, v.Address())
	}
	return nil
}

// changeSet prepares a SetVDI that gives v, a copy of was, another value of MirrorSetting.
func (e *edit) changeSet(was, v *VDI) *Error {
	from, to := e.m.MirrorOf(was), v.Settings[MirrorSetting]
	switch s := e.m.MirrorSet(to); {
	case was.Settings[MirrorSetting] == to:
		return nil
	case from != nil && was.State == Closing:
		return snapshotUnderWay("a", v.Name)
	case to != "" && v.BackupHelper():
		return refuse(Invalid, "%s belongs to a backup or a restore, and cannot be mirrored", v.Name)
	case s != nil && s.Role != MirrorPrimary:
		return refuse(Invalid, "this cluster is not the primary site of mirror set %s, so no VDI can join it here", to)
	case s != nil && len(e.m.Members(to)) >= mirrorVDIsMax:
		return refuse(Invalid, "mirror set %s has %d VDIs, more are not possible", to, mirrorVDIsMax)
	}
	e.dropRounds(v.Name)
	if v.MirrorID = ""; to != "" {
		v.MirrorID = fmt.Sprintf("%016x", e.unique())
		e.ensureSet(to)
	}
	return nil
}

// ensureSet makes this cluster the primary site of a set that it does not have.
func (e *edit) ensureSet(name string) {
	if e.m.MirrorSet(name) == nil {
		s := &MirrorSet{Name: name}
		e.become(s, MirrorPrimary)
		e.putMirror(s)
	}
}

// dropRounds purges the mirror's snapshots of a VDI, because no later round will do that.
func (e *edit) dropRounds(name string) {
	for _, snap := range e.m.mirrorSnapshots(name) {
		e.putVDI(e.deleted(snap.Vid))
	}
}

// afterLeaving updates the set of was, if the command has taken that VDI out of it. From level 12
// on, a primary site keeps an empty set that has a standby. The standby would take a missing set
// for a failure.
func (e *edit) afterLeaving(was *VDI) {
	switch s := e.m.MirrorOf(was); {
	case s == nil || e.m.MirrorOf(e.m.VDI(was.Vid)) == s:
	case s.Role == MirrorPrimary && len(e.m.Members(s.Name)) == 0:
		if s.Peer == "" || !e.m.AtLevel(12) {
			e.dropMirror(s.Name)
		}
	case s.HasLeft(was):
		s = new(*s)
		if s.Left = slices.DeleteFunc(slices.Clone(s.Left), func(id string) bool { return id == was.MirrorID }); len(s.Left) == 0 {
			s.Left = nil
		}
		e.putMirror(s)
		e.forgetSet(was.Vid)
	}
}

// withoutSet returns a copy of a working VDI that is in no set, for putVDI.
func (e *edit) withoutSet(vid uint32) *VDI {
	v := e.vdi(vid)
	v.MirrorID, v.Settings = "", withSetting(v.Settings, MirrorSetting, "")
	return v
}

// rejoin puts a VDI that came back from the trash into its set again, if that is possible here.
func (e *edit) rejoin(vid uint32) {
	v := e.m.VDI(vid)
	if v.MirrorID == "" {
		return
	}
	set := v.Settings[MirrorSetting]
	if set != "" && !e.m.Standby(v) && e.old.Member(set, v.MirrorID) == nil {
		e.ensureSet(set)
		return
	}
	e.putVDI(e.withoutSet(vid))
	for _, snap := range e.m.mirrorSnapshots(v.Name) {
		snap = e.vdi(snap.Vid)
		snap.Mirror, snap.Common = "", false
		e.putVDI(snap)
	}
}
