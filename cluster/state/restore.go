package state

import (
	"fmt"
	"strings"
)

// A backup is read back into a disk of its own. It gets its name when it is whole:
//
//	restoring/vm         ──▶ snapshot 1 ──▶ vm:monday, and vm on top of it     the first backup
//	vm:monday ──▶ clone restoring/vm ──▶ … ──▶ vm:tuesday, and vm on top of it  what changed since
//
// No disk can be created under such a name by hand. So what a restore that was cut off has left is
// known, and the next one deletes it.
const restoringPrefix = "restoring/"

// numberMax bounds the numbers that snapshots bring along. It is far below those that could be
// taken for tags (tagDigitsMin).
const numberMax = 1_000_000

// RestoringName is what a disk is called while a backup is read back into it.
func RestoringName(name string) string { return restoringPrefix + name }

// cutRestoring returns the name that a disk gets when it is restored.
func cutRestoring(name string) (to string, ok bool) {
	to, ok = strings.CutPrefix(name, restoringPrefix)
	return to, ok && CheckName(to) == nil
}

// newName checks the name of a new disk.
func (e *edit) newName(name string) *Error {
	if _, ok := cutRestoring(name); !ok || !e.m.AtLevel(2) {
		return asError(CheckName(name))
	}
	if e.m.dir.naming(name) != nil {
		return refuse(Exists, "%s is left of a restore: delete it with its snapshots", name)
	}
	return nil
}

// OriginOf tells a snapshot from all others, in every cluster. What was restored from a backup of
// it has the same one, since it has the same bytes. A snapshot whose bytes may have changed gets
// another origin (altered.go).
func (m *Map) OriginOf(v *VDI) string {
	if v.Altered != 0 {
		return m.alteredOrigin(m.firstOrigin(v), v.Altered)
	}
	return m.firstOrigin(v)
}

// firstOrigin is the origin that a snapshot had when it came into this cluster.
func (m *Map) firstOrigin(v *VDI) string {
	if v.Origin != "" {
		return v.Origin
	}
	if v.UniqueOrigin || runTag().MatchString(v.Tag) {
		return fmt.Sprintf("%s/%d/%06x", m.Cluster, v.Gen, v.Vid)
	}
	return fmt.Sprintf("%s/%d", m.Cluster, v.Gen)
}

// runTag matches the snapshots that a backup run takes of several VDIs at once. Such VDIs share
// their Gen, so the origin includes the vid. Other snapshots from before level 3 keep the form that
// existing backups refer to.
var runTag = lazyPattern(`^backup-.+-[0-9a-f]{8}-\d{4}-\d\d-\d\dT\d{6}Z$`)

// restoreVDI gives a restored disk its name. What changed since a snapshot takes the place of the
// working VDI, which must be as that snapshot is: whoever proposes this has looked, and Gen and
// SessGen say that nobody has opened it since.
func (e *edit) restoreVDI(c *RestoreVDI) *Error {
	if err := asError(CheckName(c.Name)); err != nil {
		return err
	}
	if err := asError(CheckTag(c.Tag)); err != nil {
		return err
	}
	if c.Origin == "" || len(c.Origin) > wordBytesMax {
		return refuse(Invalid, "restore %s: its snapshot needs an origin", c.Name)
	}
	work := e.m.Working(RestoringName(c.Name))
	if work == nil {
		return refuse(Missing, "nothing is being restored as %s", c.Name)
	}
	if c.Staged != 0 && c.Staged != work.Identity() {
		return refuse(Stale, "another restore or import of %s has replaced this one", c.Name)
	}
	snap := e.m.VDI(work.Parent)
	whole := snap != nil && snap.State == Frozen && snap.Name == work.Name && len(e.m.Snapshots(work.Name)) == 1
	if !whole || work.State == Closing || len(e.m.SessionsOf(work.Vid)) > 0 {
		return refuse(Busy, "%s is in use, or not whole: it needs one snapshot, which is its newest state", work.Name)
	}
	if c.Encryption.Check() != nil || !work.Encryption.SameBlocks(c.Encryption) {
		return refuse(Invalid, "the backup is not encrypted as %s is", c.Name)
	}
	old := e.m.Working(c.Name)
	if err := e.replaces(c, old, snap); err != nil {
		return err
	}
	now := e.vdi(work.Vid)
	switch {
	case old == nil:
		now.LastSnap = 0
		e.moveOutlived(c.Name)
		if c.Clone != nil {
			now.Shared = c.Clone.Shared
			e.adopt(c, now)
		}
	case c.SnapshotOnly:
		e.putVDI(e.deleted(work.Vid))
		now = e.vdi(old.Vid)
	default:
		now.inherit(old, wholeDisk)
		e.releaseSessions(func(s *Session) bool { return s.Vid == old.Vid })
		e.putVDI(e.deleted(old.Vid))
	}
	now.LastSnap++
	if c.Number < numberMax {
		now.LastSnap = max(now.LastSnap, c.Number)
	}
	now.Name = c.Name
	done := e.vdi(snap.Vid)
	done.Name, done.Tag, done.SnapID, done.Origin, done.Frozen = c.Name, c.Tag, now.LastSnap, c.Origin, normal(c.Taken)
	e.putVDI(done, now)
	if old != nil {
		e.rewrap(c.Name, restoredKey(old.Encryption, c.Encryption))
	} else if c.Clone != nil { // its key may differ from its parent's
		e.rewrap(c.Name, c.Encryption)
	}
	if old == nil {
		e.giveDefaults(c.Name) // a full mirror set must not cost a restore
	}
	e.res.Vid = done.Vid
	return nil
}

// replaces says why a restored snapshot can't take the place of a working VDI, or of none.
func (e *edit) replaces(c *RestoreVDI, old, snap *VDI) *Error {
	switch {
	case old == nil && (snap.Parent == 0 || c.Clone != nil):
		return nil
	case old == nil:
		return refuse(Missing, textNoVDI)
	case snap.Parent == 0 || c.Clone != nil:
		return refuse(Exists, textExists)
	case old.Shared && c.Staged == 0:
		return refuse(Invalid, "%s may have several writers: restore the backups under another name", c.Name)
	case old.idle() != nil:
		return old.idle()
	case !c.SnapshotOnly && len(e.m.UsersOf(old.Vid)) > 0:
		return inUse(c.Name, e.m.UsersOf(old.Vid)[0])
	case !e.continues(c, old, snap):
		return refuse(Stale, "%s has changed since the snapshot that the backup continues", c.Name)
	case c.Tag != "" && e.m.snapshot(e.m.dir.naming(c.Name), c.Tag) != nil:
		return refuse(Exists, "%s has a snapshot with the tag %s already", c.Name, c.Tag)
	}
	return nil
}

// continues reports whether old is still the working VDI that the proposer examined.
func (e *edit) continues(c *RestoreVDI, old, snap *VDI) bool {
	related := old.Parent == snap.Parent || c.Staged != 0 && old.Root == snap.Root && old.RootGen == snap.RootGen
	unopened := old.Gen == c.Gen && old.SessGen == c.SessGen && (!old.Shared || e.m.NextSess == c.NextSess)
	return related && (c.SnapshotOnly || unopened)
}
