package state

import (
	"cmp"
	"slices"
)

// Undelete brings the newest VDI of a name back from the trash, or one of its snapshots.
//
// A VDI gets its settings and attributes back, the snapshots that outlived it, and those that were
// deleted with it or after it. A snapshot returns to its own disk, never to a later one of the same
// name.
type Undelete struct {
	Name string
	Snap string `json:",omitempty"` // tag or number; "": the VDI
	As   string `json:",omitempty"` // another name for the VDI, or another tag for the snapshot
	// Item chooses one by its TrashItem.ID. What a rollback replaced becomes a VDI of its own.
	Item uint64 `json:",omitempty"`
}

// Find is the item that the command refers to. Errors wrap fs.ErrNotExist.
func (c *Undelete) Find(m *Map) (TrashItem, error) {
	items := slices.DeleteFunc(m.TrashOf(c.Name), func(it TrashItem) bool {
		return c.Item != 0 && it.ID != c.Item || c.Snap != "" && it.Snapshot(c.Snap) == nil
	})
	for _, it := range slices.Backward(items) {
		if it.Kind == TrashedVDI || c.Snap != "" || c.Item != 0 {
			return it, nil
		}
	}
	if len(items) > 0 {
		return TrashItem{}, refuse(Missing, "the trash has no deleted VDI %s, only snapshots or rollbacks of it", c.Name)
	}
	return TrashItem{}, refuse(Missing, "it is not in the trash")
}

func (e *edit) undelete(c *Undelete) *Error {
	it, err := c.Find(e.m)
	switch {
	case err != nil:
		return asError(err)
	case c.Snap != "":
		return e.undeleteSnapshot(it.Snapshot(c.Snap), c.As)
	case it.Kind == TrashedSnapshots && c.As != "" && len(it.VDIs) > 1:
		return refuse(Invalid, "item %d has %d snapshots, which cannot share a tag: undelete one at a time", it.ID, len(it.VDIs))
	case it.Kind == TrashedSnapshots:
		for _, v := range it.VDIs {
			if err := e.undeleteSnapshot(v, c.As); err != nil {
				return err
			}
		}
		return nil
	}
	return e.undeleteVDI(it, cmp.Or(c.As, it.Name))
}

func (e *edit) undeleteVDI(it TrashItem, name string) *Error {
	if err := CheckName(name); err != nil {
		return asError(err)
	}
	if e.m.Working(name) != nil {
		return refuse(Exists, "another VDI has the name %s", name)
	}
	v, home := it.Last(), it.Last().Trash.Home
	e.res.Vid = v.Vid
	if it.Kind == TrashedRollback { // snapshots and backups stay with the disk that lived on
		e.moveOutlived(name)
		e.revive(v.Vid, name, func(v *VDI) {
			v.Disk = e.index
			v.shed(partHistory | partMirror | partExport | partUID)
		})
		return e.giveDefaults(name)
	}
	if name != home {
		if err := e.keepsRights(&RenameVDI{Name: home, New: name}); err != nil {
			return err
		}
		e.moveOutlived(name)
		e.moveDisk(home, name)
	}
	for _, s := range e.m.trashAt(name) {
		// A snapshot that was undeleted meanwhile may have the tag. Then this one stays.
		if s.SnapID != 0 && s.Trash.ID >= it.ID && e.mayRevive(s, name, s.Tag) == nil {
			e.revive(s.Vid, name, nil)
		}
	}
	e.revive(v.Vid, name, nil)
	e.rejoin(v.Vid)
	e.succeedMember(name)
	return nil
}

func (e *edit) undeleteSnapshot(s *VDI, as string) *Error {
	tag := cmp.Or(as, s.Tag)
	if err := CheckTag(tag); err != nil {
		return asError(err)
	}
	if err := e.mayRevive(s, s.Trash.Home, tag); err != nil {
		return err
	}
	// It is the user's from now on: the rule that took it might purge it at once.
	e.revive(s.Vid, s.Trash.Home, func(v *VDI) {
		v.Tag, v.ByRule, v.ByTenant, v.Mirror, v.Common = tag, false, e.byTenant(), "", false
	})
	e.res.Vid = s.Vid
	return nil
}

// mayRevive says why a snapshot cannot return to the disk of this name with this tag.
func (e *edit) mayRevive(s *VDI, name, tag string) *Error {
	if w := e.m.Working(name); w != nil && (w.State == Closing && tag != "" && w.CloseTag == tag || w.Quiesce.reserves(tag)) {
		return refuse(Exists, "a snapshot of %s with the tag %s is being taken", name, tag)
	}
	for _, other := range e.m.Snapshots(name) {
		if tag != "" && other.Tag == tag {
			return refuse(Exists, "%s has another snapshot with the tag %s", name, tag)
		}
		if other.SnapID == s.SnapID { // only in a damaged map: a disk never reuses a number
			return refuse(Exists, "%s has another snapshot with the number %d", name, s.SnapID)
		}
	}
	return nil
}

// revive takes one VDI out of the trash. adjust, if not nil, changes it further.
func (e *edit) revive(vid uint32, name string, adjust func(*VDI)) {
	// Its readers ask for a session again, so their rights are checked under the present name.
	e.releaseSessions(func(s *Session) bool { return s.Vid == vid })
	v := e.vdi(vid)
	v.State = Frozen
	if v.SnapID == 0 {
		v.State, v.Settings, v.Attributes, v.ByRule = Working, v.Trash.Settings, v.Trash.Attributes, false
		v.ByTenant, v.OwnRule = false, v.OwnRule && v.Settings[SnapshotsSetting] != ""
		// A writer of before the deletion must not resume (R14).
		v.SessGen, v.SessFor, v.SessFirst, v.Tenure = v.SessGen+1, "", 0, Tenure{}
	}
	v.Name, v.Trash, v.Held = name, nil, false
	if adjust != nil {
		adjust(v)
	}
	v.Minutely = v.Minutely && v.ByRule
	e.putVDI(v)
}

// LastRollback is what the newest rollback of a disk replaced; nil if the trash does not have it.
func (m *Map) LastRollback(name string) (last *VDI) {
	for _, v := range m.trashAt(name) {
		if v.Trash.RolledBack && (last == nil || v.Trash.ID > last.Trash.ID) {
			last = v
		}
	}
	return last
}

// undoRollback has a working VDI and what its last rollback replaced change places. So an undo
// loses nothing, and can be undone in turn.
func (e *edit) undoRollback(c *Rollback, id uint64) *Error {
	v, back := e.m.Working(c.Name), e.m.LastRollback(c.Name)
	switch {
	case c.Snap != "" || c.Purge:
		return refuse(Invalid, "undoing a rollback takes no snapshot, and purges nothing")
	case v == nil:
		return refuse(Missing, textNoVDI)
	case back == nil:
		return refuse(Missing, "the trash has no rollback of %s", c.Name)
	}
	if err := e.mayRollBack(v); err != nil {
		return err
	}
	e.releaseSessions(func(s *Session) bool { return s.Vid == v.Vid }) // readers' data would change
	e.putVDI(e.toTrash(v.Vid, id, true))
	e.revive(back.Vid, c.Name, func(now *VDI) { now.inherit(v, wholeDisk) })
	e.noteAbsences(c.Name, v.Vid)
	e.res.Vid = back.Vid
	return nil
}
