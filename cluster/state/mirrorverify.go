package state

import (
	"slices"
	"time"
)

// The two sites' snapshots of a round can differ, for example after a forced recovery. This file
// records the outcome of a comparison, and replaces a standby's copy with a repaired one (M11).

// RepairTagPrefix begins the tags of the snapshots that keep what a repair overwrites.
const RepairTagPrefix = "before-repair-"

// RepairTag is the tag of the snapshot before a repair at a time.
func RepairTag(t time.Time) string { return RepairTagPrefix + t.UTC().Format(tagTime) }

// MirrorVerified records a comparison of some VDIs, by MirrorID, with the other site.
type MirrorVerified struct {
	Set           string
	Equal, Differ []string `json:",omitempty"`
	// Agreed are altered snapshots of the sending site, for which rounds need wait no longer.
	Agreed []MirrorAgreed `json:",omitempty" level:"6"`
}

// MirrorAgreed names an altered snapshot of a VDI by its present origin.
type MirrorAgreed struct {
	ID, Origin string
	Repaired   uint64 `json:",omitempty"` // see Agreement
}

// Agreement records that the standby has nothing in its copy of an altered snapshot that this site
// lacks (M12).
type Agreement struct {
	At uint64 `json:"at"` // map index
	// Repaired is the identity of the working VDI that was given the blocks that differ; 0: the two
	// snapshots are equal.
	Repaired uint64 `json:"repaired,omitempty"`
}

// Covers reports whether the changes from the altered snapshot to snap turn the standby's copy of
// the former into snap. a may be nil.
func (a *Agreement) Covers(snap *VDI) bool {
	return a != nil && (a.Repaired == 0 || snap.Disk == a.Repaired && snap.FrozenAt > a.At)
}

func (e *edit) agree(v *VDI, x MirrorAgreed) {
	for _, snap := range e.m.mirrorSnapshots(v.Name) {
		if snap.Altered != 0 && e.m.OriginOf(snap) == x.Origin {
			snap = e.vdi(snap.Vid)
			snap.Agreed = &Agreement{At: e.index, Repaired: x.Repaired}
			e.putVDI(snap)
		}
	}
}

func (e *edit) mirrorVerified(c *MirrorVerified) *Error {
	s, err := e.mirrorSet(c.Set)
	if err != nil {
		return err
	}
	for _, x := range c.Agreed {
		if v := e.m.Member(s.Name, x.ID); v != nil {
			e.agree(v, x)
		}
	}
	var differs []string
	complete := len(e.m.Joiners(s)) == 0
	for _, v := range e.m.Members(s.Name) {
		equal, differ := slices.Contains(c.Equal, v.MirrorID), slices.Contains(c.Differ, v.MirrorID)
		if differ || !equal && slices.Contains(s.Differs, v.MirrorID) {
			differs = append(differs, v.MirrorID)
		}
		complete = complete && (equal || differ || s.HasLeft(v))
	}
	if s.Differs = differs; complete {
		s.Verified = e.now
	}
	e.putMirror(s)
	return nil
}

// Differing lists the VDIs of a set whose last comparison found differences.
func (m *Map) Differing(s *MirrorSet) (names []string) {
	for _, id := range s.Differs {
		if v := m.Member(s.Name, id); v != nil && !s.HasLeft(v) {
			names = append(names, v.Name)
		}
	}
	return names
}

// MirrorRepairName is the VDI in which a standby repairs a copy. It is among MirrorStaging.
func MirrorRepairName(set, id string) string { return MirrorStagingName(set, id) + "@repair" }

// Repairing returns the copy that a standby is repairing, or nil. The set receives no round
// meanwhile, so the other site keeps the snapshot that the repair reads.
func (m *Map) Repairing(set string) *VDI {
	for _, v := range m.Members(set) {
		if w := m.Working(MirrorRepairName(set, v.MirrorID)); w != nil && len(m.UsersOf(w.Vid)) > 0 {
			return v
		}
	}
	return nil
}

// MirrorRepair replaces a copy's snapshot of the standby's round. The copy's present contents stay
// as the snapshot before-repair-TIME, whose vid is the result.
type MirrorRepair struct {
	Set, ID string
	Origin  string // of the snapshot that is replaced
	// Staged is the identity of the VDI MirrorRepairName, whose one snapshot has the repaired data.
	// Its session is fenced.
	Staged uint64
}

func (e *edit) mirrorRepair(c *MirrorRepair) *Error {
	s, err := e.mirrorSet(c.Set)
	if err != nil {
		return err
	}
	v, staged := e.m.Member(s.Name, c.ID), e.m.Working(MirrorRepairName(s.Name, c.ID))
	if s.Role != MirrorStandby || v == nil || c.Origin == "" || e.m.Holds(v) != c.Origin || staged == nil || staged.Identity() != c.Staged {
		return refuse(Stale, "mirror set %s has changed since the repair began", s.Name)
	}
	old, snaps := e.m.inRound(v, s.Round), e.m.Snapshots(staged.Name)
	if len(snaps) != 1 || snaps[0].Vid != staged.Parent || snaps[0].Size != old.Size || staged.Root != v.Root || staged.State == Closing {
		return refuse(Busy, "%s is not complete: it needs one snapshot, which is its newest state", staged.Name)
	}
	e.releaseSessions(func(s *Session) bool { return s.Vid == v.Vid }) // readers' data would change
	kept, work, err := e.freezeCopy(v, RepairTagPrefix)
	if err != nil {
		return err
	}
	e.dropRounds(v.Name)
	snap := e.vdi(snaps[0].Vid)
	work.LastSnap++
	work.Parent, work.Disk = snap.Vid, e.index
	snap.Name, snap.Tag, snap.SnapID, snap.Origin, snap.Frozen = v.Name, old.Tag, work.LastSnap, e.m.firstOrigin(old), old.Frozen
	snap.Mirror, snap.Common, snap.Encryption = s.Name, true, old.Encryption
	e.putVDI(snap, work)
	e.dropStaged(staged)
	if next := e.m.Working(MirrorStagingName(s.Name, c.ID)); next != nil { // it builds on the old data
		e.dropStaged(next)
	}
	s.Version, e.res.Vid = e.index, kept.Vid
	e.putMirror(s)
	return nil
}
