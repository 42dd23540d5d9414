package state

import (
	"fmt"
	"strings"
)

// These begin the names of the VDIs that backups and restores make for their own use.
const (
	BackupParentPrefix   = "sheep-backup-parent-"  // in a second cluster: a snapshot that clones share
	BackupNotePrefix     = "sheep-backup-note-"    // in a second cluster: the first one's catalog
	RestoredParentPrefix = "sheep-restore-parent-" // a parent, until its clones are restored
)

// BackupSetting is the key of the setting that exempts a VDI from backups.
const BackupSetting = "backup"

func parseBackup(value string) (string, error) {
	switch value {
	case "false":
		return value, nil
	case "true":
		return "", nil
	}
	return "", fmt.Errorf("backup is true or false, not %.60q", value)
}

// BackupHelper reports whether a backup, a restore or an import made v for its own use.
func (v *VDI) BackupHelper() bool {
	for _, prefix := range []string{restoringPrefix, BackupParentPrefix, BackupNotePrefix, RestoredParentPrefix} {
		if strings.HasPrefix(v.Name, prefix) {
			return true
		}
	}
	return false
}

// ExpectsBackup reports whether v is a working VDI for which a missing backup is a problem.
func (v *VDI) ExpectsBackup() bool {
	return v.State <= Closing && v.Settings[BackupSetting] == "" && !v.BackupHelper()
}

// BackedUp records that an archive has verified backups of snapshots (VDI.LastBackup). It names
// snapshots rather than VDIs, so a rename or a reused name cannot misdirect it. Snapshots that are
// gone, or whose VDI is, are skipped.
type BackedUp struct {
	Snapshots []VidGen
}

func (e *edit) backedUp(c *BackedUp) *Error {
	for _, of := range c.Snapshots {
		snap := e.m.VDI(of.Vid)
		if snap == nil || snap.Gen != of.Gen || snap.State != Frozen || e.m.Outlived(snap) {
			continue
		}
		// A slow run does not undo a later one, but a time from a wrong clock is replaced.
		v := e.vdi(e.m.Working(snap.Name).Vid)
		if snap.Frozen.After(v.LastBackup) || v.LastBackup.After(e.now) {
			v.LastBackup = snap.Frozen
			e.putVDI(v)
		}
	}
	return nil
}

// RestoredClone lets RestoreVDI make a new VDI that is a clone of another one's snapshot.
type RestoredClone struct {
	Shared bool `json:",omitempty"`
	// Adopt lists snapshots that it descends from and that become its own, oldest first. One whose
	// tag is taken stays where it is.
	Adopt []VidGen `json:",omitempty"`
}

// adopt moves snapshots to the VDI that a restore is about to name, and numbers them.
func (e *edit) adopt(c *RestoreVDI, work *VDI) {
	tags := map[string]bool{c.Tag: true}
	descends := map[VidGen]bool{}
	for _, a := range e.m.Chain(work.Parent)[1:] {
		descends[a] = true
	}
	for _, of := range c.Clone.Adopt {
		if !descends[of] {
			continue
		}
		delete(descends, of)
		if v := e.vdi(of.Vid); v.State == Frozen && strings.HasPrefix(v.Name, RestoredParentPrefix) && (v.Tag == "" || !tags[v.Tag]) {
			work.LastSnap++
			v.Name, v.SnapID, tags[v.Tag] = c.Name, work.LastSnap, true
			e.putVDI(v)
		}
	}
}
