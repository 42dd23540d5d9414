package state

// A restore in place is a rollback to a staging VDI instead of a snapshot. The staging VDI is a
// clone of a snapshot, to which the restore has written the blocks that differ from its backup:
//
//	vm:1 ◀── vm:2 ◀── vm                     vm:1 ◀── vm:2 ◀── (the trash)
//	          ▲                       ──▶              ▲
//	          └────── restoring/vm                     └────── vm

// InPlace names the two VDIs of a restore in place. The outcome is Stale unless both are still
// those that the proposer has seen.
type InPlace struct {
	Staged uint64 // the identity of the staging VDI
	// Replaces and SessGen are the identity and the session generation of the working VDI, as they
	// were when a person agreed to give up its contents.
	Replaces, SessGen uint64
}

// InPlaceName is what stands for a VDI's name in the RestoringName of its restore in place. A
// leading dot keeps the staging VDI from a tenant, whose quota would otherwise count the VDI twice.
func InPlaceName(name string) string {
	if TenantOf(name) == "" || len(name) == nameBytesMax {
		return name
	}
	return "." + name
}

// formerMax bounds VDI.Former. An archive needs the identity of its last backup, so this many
// restores in place may follow each other without one.
const formerMax = 32

// restoreInPlace is rollbackAs for a command with InPlace.
func (e *edit) restoreInPlace(c *Rollback, id uint64) *Error {
	v, staged := e.m.Working(c.Name), e.m.Working(RestoringName(InPlaceName(c.Name)))
	switch {
	case c.Snap != "" || c.Undo || c.Purge:
		return refuse(Invalid, "a restore in place takes no snapshot, and neither undoes nor purges anything")
	case e.tenant != nil:
		return refuse(Denied, "a tenant cannot restore backups: ask an operator")
	case v == nil:
		return refuse(Missing, textNoVDI)
	}
	if err := e.mayRollBack(v); err != nil {
		return err
	}
	switch {
	case staged == nil || staged.Identity() != c.InPlace.Staged:
		return refuse(Stale, "another restore or import has replaced this one")
	case v.Identity() != c.InPlace.Replaces || v.Root != staged.Root || v.RootGen != staged.RootGen:
		return refuse(Stale, "it was rolled back or replaced during the restore: check that you still mean it, and repeat the command")
	case v.SessGen != c.InPlace.SessGen:
		return refuse(Stale, "it was opened for writing during the restore: keep its guest stopped, and repeat the command")
	case staged.idle() != nil || len(e.m.UsersOf(staged.Vid))+len(e.m.Snapshots(staged.Name)) > 0:
		return refuse(Busy, "%s is in use, or has snapshots", staged.Name)
	}
	e.releaseSessions(func(s *Session) bool { return s.Vid == v.Vid || s.Vid == staged.Vid })
	if e.m.Trashes(c.Name) {
		e.putVDI(e.toTrash(v.Vid, id, true))
	} else {
		e.putVDI(e.deleted(v.Vid))
	}
	now := e.vdi(staged.Vid)
	now.inherit(v, wholeDisk)
	now.Name, now.Created, now.Prepared = c.Name, e.now, 0
	now.Encryption = v.Encryption // its key may have been changed since the clone was made
	now.Former = append([]uint64{v.Disk}, v.Former[:min(len(v.Former), formerMax-1)]...)
	e.putVDI(now)
	e.allow(nil, now) // it is new to its tenant
	e.noteAbsences(c.Name, v.Vid)
	e.res.Vid = now.Vid
	return nil
}
