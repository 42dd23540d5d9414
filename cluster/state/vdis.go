package state

import "slices"

// vdi returns a copy of a VDI that may be changed and then put.
func (e *edit) vdi(vid uint32) *VDI {
	v := *e.m.dir.vdi(vid)
	return &v
}

// ownVDIs makes the list of VDIs one that may be changed.
func (e *edit) ownVDIs() {
	if !e.vdisOwned {
		e.m.VDIs, e.vdisOwned = slices.Clone(e.m.VDIs), true
	}
}

// putVDI adds or replaces entries of the directory. They must not be changed afterwards.
func (e *edit) putVDI(vs ...*VDI) {
	e.ownVDIs()
	for _, v := range vs {
		e.identify(v)
		i, found := vdiAt(e.m.VDIs, v.Vid)
		if found {
			e.allow(e.m.VDIs[i], v)
			e.noteProtected(e.m.VDIs[i], v)
			e.m.dir = e.m.dir.with(e.m.VDIs[i], v)
			e.m.VDIs[i] = v
		} else {
			e.allow(nil, v)
			e.m.dir = e.m.dir.with(nil, v)
			e.m.VDIs = slices.Insert(e.m.VDIs, i, v)
		}
	}
}

// dropVDI takes an entry out of the directory.
func (e *edit) dropVDI(vid uint32) {
	if i, found := vdiAt(e.m.VDIs, vid); found {
		e.ownVDIs()
		e.m.dir = e.m.dir.with(e.m.VDIs[i], nil)
		e.m.VDIs = slices.Delete(e.m.VDIs, i, i+1)
	}
}

func vdiAt(list []*VDI, vid uint32) (int, bool) {
	return slices.BinarySearchFunc(list, vid, func(v *VDI, vid uint32) int { return int(v.Vid) - int(vid) })
}

// newVid is the vid for a new VDI: the name's hash, or the next that is free (R24). 0 when there is
// none.
func (e *edit) newVid(name string) uint32 {
	vid := HashName(name)
	for range MaxVid + 1 {
		if !e.m.dir.taken(vid) && !e.m.reserved(vid) {
			return vid
		}
		vid = (vid + 1) & MaxVid
	}
	return 0
}

func (e *edit) createVDI(c *CreateVDI) *Error {
	if err := e.newName(c.Name); err != nil {
		return err
	}
	size, err := RoundSize(c.Size)
	if err == nil {
		err = c.Encryption.Check()
	}
	if err != nil {
		return asError(err)
	}
	if e.m.Working(c.Name) != nil {
		return refuse(Exists, textExists)
	}
	pool, refused := e.poolOfNew(c)
	if refused != nil {
		return refused
	}
	vid := e.newVid(c.Name)
	if vid == 0 {
		return refuse(Invalid, "every VDI number is in use")
	}
	v := &VDI{
		Vid: vid, Gen: e.index, Name: c.Name, Size: size, Root: vid, RootGen: e.index, Disk: e.index, Pool: pool.ID,
		Created: e.now, Shared: c.Shared, LastSnap: e.lastSnap(c.Name), Encryption: c.Encryption,
	}
	e.moveOutlived(c.Name)
	e.putVDI(v)
	e.res.Vid = vid
	return e.giveDefaults(c.Name)
}

// poolOfNew finds or makes the pool for a new VDI.
func (e *edit) poolOfNew(c *CreateVDI) (*Pool, *Error) {
	pool := e.m.Pools[e.m.DefaultPool]
	l := e.m.DefaultLayout(c.Name).With(c.Copies, c.Code, c.Class)
	if l != pool.Layout() {
		pool = e.m.poolFor(l, 0)
	}
	if pool != nil {
		return pool, nil
	}
	return e.poolWith(l, e.m.Pools[e.m.DefaultPool].PGs)
}

// lastSnap is the greatest snapshot number under a name whose working VDI is gone.
func (e *edit) lastSnap(name string) uint32 {
	if n := e.m.dir.naming(name); n != nil && len(n.snaps) > 0 {
		return e.m.dir.vdi(n.snaps[len(n.snaps)-1]).SnapID
	}
	return 0
}

func (e *edit) cloneVDI(c *CloneVDI) *Error {
	if err := e.newName(c.New); err != nil {
		return err
	}
	if c.Snap == "" {
		return refuse(Invalid, "Only snapshot VDIs can be cloned")
	}
	from, err := e.m.Lookup(c.Name, c.Snap)
	if err != nil {
		return asError(err)
	}
	if e.m.Working(c.New) != nil {
		return refuse(Exists, textExists)
	}
	if err := e.roomInFamily(from); err != nil {
		return err
	}
	vid := e.newVid(c.New)
	if vid == 0 {
		return refuse(Invalid, "every VDI number is in use")
	}
	v := &VDI{
		Vid: vid, Gen: e.index, Name: c.New, Size: from.Size, Parent: from.Vid, Root: from.Root, RootGen: from.RootGen, Disk: e.index, Pool: from.Pool,
		Created: e.now, Shared: c.Shared, LastSnap: e.lastSnap(c.New), Encryption: from.Encryption,
	}
	if !c.Adopt || c.New != c.Name {
		e.moveOutlived(c.New)
	} else {
		v.UID, v.LastSnap = e.m.UID(c.New), max(v.LastSnap, e.adoptTrash(c.New))
	}
	e.putVDI(v)
	e.res.Vid = vid
	return e.giveDefaults(c.New)
}

// rollback is a deletion and a clone in one. The outcome is another disk: a client whose session of
// the old one has lapsed does not get this one for it.
func (e *edit) rollback(c *Rollback) *Error {
	if e.m.repeats(*c) {
		v := e.m.Working(c.Name)
		e.res.Vid = v.Vid
		return e.mayRollBack(v)
	}
	return e.rollbackAs(c, e.index)
}

// repeats reports whether all these rollbacks have been made already. They are then skipped,
// because their items without data could push the first ones out of the trash. Otherwise each needs
// an item, so that an undo returns all the VDIs to the same moment.
func (m *Map) repeats(list ...Rollback) bool {
	for _, r := range list {
		to, err := m.Lookup(r.Name, r.Snap)
		toSnapshot := err == nil && !r.Undo && r.InPlace == nil
		if !toSnapshot || !m.Working(r.Name).Equals(to) {
			return false
		}
	}
	return true
}

// rollbackAs is rollback with the map index that names the new disk and the item of the trash.
func (e *edit) rollbackAs(c *Rollback, id uint64) *Error {
	if c.InPlace != nil {
		return e.restoreInPlace(c, id)
	}
	if c.Undo {
		return e.undoRollback(c, id)
	}
	if c.Snap == "" {
		return refuse(Invalid, "A VDI can only be rolled back to a snapshot")
	}
	to, err := e.m.Lookup(c.Name, c.Snap)
	if err != nil {
		return asError(err)
	}
	v := e.m.Working(c.Name)
	_, moved := CutOutlived(c.Name)
	switch {
	case moved:
		return refuse(Missing, "its disk is deleted: clone the snapshot")
	case v == nil:
		return refuse(Missing, "there is no working VDI %s any more: a clone of its snapshot may take the name", c.Name)
	}
	if err := e.mayRollBack(v); err != nil {
		return err
	}
	vid := e.newVid(c.Name)
	if vid == 0 {
		return refuse(Invalid, "every VDI number is in use")
	}
	e.releaseSessions(func(s *Session) bool { return s.Vid == v.Vid }) // readers' data would change
	if e.m.Trashes(c.Name) && !c.Purge {
		e.putVDI(e.toTrash(v.Vid, id, true))
	} else {
		e.putVDI(e.deleted(v.Vid))
	}
	now := &VDI{
		Vid: vid, Gen: e.index, Name: c.Name, Size: to.Size, Parent: to.Vid, Root: to.Root, RootGen: to.RootGen, Disk: id, Pool: to.Pool,
		Created: e.now, Encryption: to.Encryption,
	}
	now.inherit(v, wholeDisk)
	if e.m.AtLevel(12) {
		now.RolledBackTo = VidGen{to.Vid, to.Gen}
	}
	e.putVDI(now)
	e.noteAbsences(c.Name, v.Vid)
	e.res.Vid = vid
	return nil
}

// Equals reports whether a working VDI is still as its rollback to this snapshot has left it. Then
// another such rollback changes nothing. v may be nil.
func (v *VDI) Equals(snap *VDI) bool { return v != nil && v.RolledBackTo == VidGen{snap.Vid, snap.Gen} }

// mayRollBack says why a working VDI cannot be replaced by another state of its disk.
func (e *edit) mayRollBack(v *VDI) *Error {
	if err := v.CheckUnprotected(); err != nil {
		return asError(err)
	}
	if err := v.idle(); err != nil {
		return err
	}
	if held := e.m.UsersOf(v.Vid); len(held) > 0 {
		return inUse(v.Name, held[0])
	}
	return nil
}

// resizeVDI gives a VDI another size.
func (e *edit) resizeVDI(c *ResizeVDI) *Error {
	size, err := RoundSize(c.Size)
	if err != nil {
		return asError(err)
	}
	v := e.m.Working(c.Name)
	switch {
	case v == nil:
		return refuse(Missing, textNoVDI)
	case v.State == Closing:
		return snapshotUnderWay("a", c.Name)
	case c.Reconnect && v.Handover != nil: // its writer could not come back
		return refuse(Busy, "%s is being handed over to another host: try again when that is done", c.Name)
	case size < v.Size:
		if err := e.mayShrink(v, c.Sess); err != nil {
			return err
		}
	}
	v = e.vdi(v.Vid)
	v.Size, v.Unwritten, v.RolledBackTo = size, false, VidGen{}
	if c.Reconnect {
		v.Reconnect = e.index
	}
	e.putVDI(v)
	e.res.Vid = v.Vid
	return nil
}

// mayShrink says why a VDI can't become smaller.
func (e *edit) mayShrink(v *VDI, sess uint64) *Error {
	held, readers := e.m.SessionsOf(v.Vid), e.m.ReadersOf(v.Vid)
	switch {
	case !e.m.AtLevel(2):
		return refuse(Invalid, "Shrinking VDIs is not implemented: %s has %d bytes", v.Name, v.Size)
	case v.Shared:
		return refuse(Invalid, "Shrinking is not for VDIs that may have several writers")
	case sess == 0:
		return refuse(Invalid, "Shrinking a VDI needs a newer sheep: %s has %d bytes", v.Name, v.Size)
	case len(held) != 1 || held[0].ID != sess:
		return refuse(Stale, "the VDI's end was emptied, but others may have written there since: try again")
	case len(readers) > 0:
		return refuse(Busy, "VDI %s is read by %s", v.Name, readers[0].Owner)
	}
	return nil
}

// deleteVDI marks a working VDI or a snapshot deleted. Its name and tag are free, and nobody may
// open it. The collector takes over when it has left the trash and the last reader has gone.
func (e *edit) deleteVDI(c *DeleteVDI) *Error {
	if c.Snapshots != 0 {
		return e.deleteAll(c)
	}
	v, err := e.m.Lookup(c.Name, c.Snap)
	if err != nil {
		return asError(err)
	}
	if c.ByRule != 0 && (v.Gen != c.ByRule || !v.ByRule || v.State != Frozen) {
		return refuse(Stale, "%s is not the snapshot that a rule gave up", v.Address())
	}
	if err := e.release(v, c); err != nil {
		return err
	}
	if v.MirrorID != "" { // nobody would thin the mirror's snapshots any more
		e.discard(c, e.m.mirrorSnapshots(v.Name)...)
	}
	if c.Minutely && v.State != Frozen {
		e.discard(c, slices.DeleteFunc(e.m.Snapshots(v.Name), func(s *VDI) bool { return !e.m.mayExpire(s) })...)
	}
	e.discard(c, v)
	e.leaveUID(v)
	e.res.Vid = v.Vid
	return nil
}

// deleteAll deletes a working VDI and all its snapshots, or nothing.
func (e *edit) deleteAll(c *DeleteVDI) *Error {
	all, work := e.m.Snapshots(c.Name), e.m.Working(c.Name)
	if work != nil {
		all = append(all, work)
	}
	switch {
	case c.Snap != "":
		return refuse(Invalid, "delete either snapshot %s of %s or all of it", c.Snap, c.Name)
	case len(all) == 0:
		return refuse(Missing, textNoVDI)
	case slices.ContainsFunc(all, func(v *VDI) bool { return v.Gen > c.Snapshots }):
		return refuse(Stale, "%s has changed since its snapshots were looked at: look again", c.Name)
	}
	if work != nil {
		if err := e.release(work, c); err != nil {
			return err
		}
		e.res.Vid = work.Vid
	}
	e.discard(c, all...)
	return nil
}

// discard deletes VDIs, into the trash if the command and the cluster allow that. A disk that is
// purged takes its trash with it.
func (e *edit) discard(c *DeleteVDI, list ...*VDI) {
	for _, v := range list {
		if e.m.Trashes(c.Name) && !c.Purge && c.ByRule == 0 {
			e.putVDI(e.toTrash(v.Vid, e.index, false))
		} else {
			e.putVDI(e.deleted(v.Vid))
		}
		e.afterLeaving(v)
	}
	if c.Purge && c.Snap == "" {
		e.purge(e.m.trashAt(c.Name))
	}
}

// release ends the sessions of a VDI that is to be deleted, or refuses and names a client that uses
// it.
func (e *edit) release(v *VDI, c *DeleteVDI) *Error {
	if err := v.CheckUnprotected(); err != nil {
		return asError(err)
	}
	if err := v.idle(); err != nil && !c.Force {
		return err
	}
	if len(v.CloseWith) > 0 {
		e.giveUp(v.Vid)
	}
	if held := e.m.UsersOf(v.Vid); len(held) > 0 {
		if !c.Force {
			return inUse(c.Name, held[0])
		}
		e.fence(v.Vid)
	}
	return nil
}

// deleted returns the VDI as it is when it was deleted, for putVDI.
func (e *edit) deleted(vid uint32) *VDI {
	v := e.vdi(vid)
	v.shed(partSettings | partExport)
	v.State, v.Closing, v.CloseTag, v.Handover, v.Quiesce, v.Unquiesced = Deleted, 0, "", nil, nil, nil
	v.Minutely, v.Unwritten, v.Prepared = v.Minutely && v.SnapID != 0, false, 0
	v.Held = len(e.m.ReadersOf(vid)) > 0
	return v
}

// asError returns err as the package's own error, which it must be.
func asError(err error) *Error {
	if err == nil {
		return nil
	}
	return err.(*Error)
}
