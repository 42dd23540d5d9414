package state

import (
	"maps"
	"slices"
	"time"
)

// This file has the commands of a round at the standby.

// MirrorFollow makes this cluster the standby of a set that it does not have yet.
type MirrorFollow struct {
	Set, Peer string
}

func (e *edit) mirrorFollow(c *MirrorFollow) *Error {
	if err := CheckMirrorSet(c.Set); err != nil {
		return asError(err)
	}
	if e.m.MirrorSet(c.Set) != nil {
		return refuse(Exists, "this cluster has a mirror set %s already", c.Set)
	}
	s := &MirrorSet{Name: c.Set}
	if err := e.pair(s, c.Peer); err != nil {
		return err
	}
	e.become(s, MirrorStandby)
	e.putMirror(s)
	return nil
}

// MirrorUpdate moves all VDIs of a set to a round, or none (M2). Copies that it does not list are
// kept as they are, and noted in MirrorSet.Left.
type MirrorUpdate struct {
	Set, Peer string
	// Version is MirrorSet.Version from before the other site was asked for the round. So a slow
	// proposer cannot replace a newer round with an older one.
	Version uint64

	// These are from the other site's MirrorSet.
	Round      string
	Taken      time.Time
	From, Heir string `json:",omitempty"`

	Equal time.Time // see MirrorSet.Equal
	VDIs  []MirrorVDI
	// Joining are the other site's VDIs that the round leaves out.
	Joining []MirrorJoiner `json:",omitempty" level:"4"`
}

// MirrorVDI is one VDI of a round.
type MirrorVDI struct {
	ID     string // VDI.MirrorID
	Name   string
	Origin string // of its snapshot in the round

	// Staged is the identity of the VDI MirrorStagingName, whose one snapshot has the data. It may
	// be 0 if the copy has a snapshot with that Origin, or if nothing has changed since Base.
	Staged uint64 `json:",omitempty"`
	Base   string `json:",omitempty"` // an origin; see Map.Holds

	Shared     bool              `json:",omitempty"`
	Encryption *Encryption       `json:",omitempty"`
	Settings   map[string]string `json:",omitempty"`
	Attributes []Attribute       `json:",omitempty"`
}

func (e *edit) mirrorUpdate(c *MirrorUpdate) *Error {
	s, err := e.receiving(c)
	if err != nil {
		return err
	}
	if err := c.check(); err != nil {
		return asError(err)
	}
	if v := e.m.Repairing(s.Name); v != nil {
		return refuse(Busy, "%s is being repaired", v.Name)
	}
	copies := map[string]*VDI{}
	s.Left = nil
	for _, v := range e.m.Members(s.Name) {
		if v.State == Closing {
			return snapshotUnderWay("a", v.Name)
		}
		if slices.ContainsFunc(c.VDIs, func(x MirrorVDI) bool { return x.ID == v.MirrorID }) {
			copies[v.MirrorID] = v
		} else {
			s.Left = append(s.Left, v.MirrorID)
		}
	}
	e.putMirror(new(*s))
	if err := e.renameCopies(c, copies); err != nil {
		return err
	}
	for i := range c.VDIs {
		if err := e.updateCopy(c, &c.VDIs[i]); err != nil {
			return err
		}
	}
	if s.Role != MirrorStandby {
		e.become(s, MirrorStandby)
	}
	next := s.renewed()
	next.Version, next.Left, next.Joining = e.index, s.Left, c.Joining
	next.Round, next.Taken, next.Heir, next.Equal = c.Round, normal(c.Taken), c.Heir, normal(c.Equal)
	e.putMirror(next)
	return nil
}

// receiving returns a copy of the set, if the round may replace its data.
func (e *edit) receiving(c *MirrorUpdate) (*MirrorSet, *Error) {
	s, err := e.mirrorSet(c.Set)
	switch {
	case err != nil:
		return nil, err
	case s.Role != MirrorStandby && s.Role != MirrorDemoted:
		return nil, refuse(Stale, "mirror set %s is %s here, and receives nothing", s.Name, s.Role)
	case s.Role == MirrorDemoted && !s.precedes(c.From): // M5
		return nil, refuse(Stale, "mirror set %s has diverged: the other site was promoted without the last writes of this one", s.Name)
	case s.Version != c.Version:
		return nil, refuse(Stale, "mirror set %s has changed since this round began", s.Name)
	}
	return s, e.pair(s, c.Peer)
}

// check refuses a round that no site can have sent.
func (c *MirrorUpdate) check() error {
	if c.Round == "" || CheckTag(c.Round) != nil || len(c.Heir) > wordBytesMax {
		return refuse(Invalid, "%.80q cannot be a round of mirror set %s", c.Round, c.Set)
	}
	ids, names := map[string]bool{}, map[string]bool{}
	for _, x := range c.VDIs {
		for _, err := range []error{CheckName(x.Name), x.Encryption.Check(), CheckAttributes(x.Attributes)} {
			if err != nil {
				return err
			}
		}
		complete := mirrorID().MatchString(x.ID) && x.Origin != "" && len(x.Origin) <= wordBytesMax
		if !complete || ids[x.ID] || names[x.Name] {
			return refuse(Invalid, "VDI %s of mirror set %s is listed twice, or lacks its id or its origin", x.Name, c.Set)
		}
		ids[x.ID], names[x.Name] = true, true
	}
	if err := checkJoiners(c.Set, c.Joining); err != nil {
		return err
	}
	if slices.ContainsFunc(c.Joining, func(j MirrorJoiner) bool { return ids[j.ID] || c.Heir != "" }) { // M4
		return refuse(Invalid, "a round of mirror set %s lists a VDI twice, or is the last one and lacks a VDI", c.Set)
	}
	return nil
}

// CheckMirrorName refuses a name for a copy if a VDI outside the set has it. A copy that has left
// another set is no obstacle. Nor is another copy from the same site: names are unique there, so
// its original has left its set or has another name by now.
func (m *Map) CheckMirrorName(set, name string) error {
	v := m.Working(name)
	s, other := m.MirrorSet(set), m.MirrorOf(v)
	outdated := s != nil && other != nil && other.Role == MirrorStandby && other.Peer == s.Peer
	if v != nil && v.Settings[MirrorSetting] != set && !m.hasLeft(name) && !outdated {
		return refuse(Exists, "mirror set %s has a VDI %s, but the standby has another VDI of that name: rename one of them", set, name)
	}
	return nil
}

// renameCopies gives the copies their names, and frees the names of new ones. It renames in two
// steps, because VDIs may have swapped their names.
func (e *edit) renameCopies(c *MirrorUpdate, copies map[string]*VDI) *Error {
	moving := func(x MirrorVDI) string { return "moving/" + x.ID }
	for _, x := range c.VDIs {
		if v := copies[x.ID]; v != nil && v.Name != x.Name {
			e.rename(v.Name, moving(x))
		}
	}
	for _, x := range c.VDIs {
		if v := copies[x.ID]; v != nil && v.Name == x.Name {
			continue
		}
		if err := e.freeName(c.Set, x.Name); err != nil {
			return err
		}
		if copies[x.ID] != nil {
			e.rename(moving(x), x.Name)
		}
	}
	return nil
}

// freeName renames a copy, because another VDI has its name now. If its original is still in its
// set, that set's next round gives it the right name.
func (e *edit) freeName(set, name string) *Error {
	v := e.m.Working(name)
	if err := e.m.CheckMirrorName(set, name); err != nil || v == nil {
		return asError(err)
	}
	aside := leftName(name, e.index)
	if v.State == Closing || e.m.Working(aside) != nil {
		return refuse(Busy, "%s cannot be renamed to %s now", name, aside)
	}
	e.rename(name, aside)
	return nil
}

// updateCopy moves one copy, which has its name already, to the round.
func (e *edit) updateCopy(c *MirrorUpdate, x *MirrorVDI) *Error {
	old := e.m.Working(x.Name)
	if old != nil && old.MirrorID != x.ID {
		return refuse(Exists, textExists)
	}
	snap, work, err := e.contents(c, x, old)
	if err != nil {
		return err
	}
	if !work.Encryption.SameBlocks(x.Encryption) {
		return refuse(Invalid, "the copy of %s is not encrypted as its original is", x.Name)
	}
	if old == nil {
		e.moveOutlived(x.Name)
	} else if other := e.m.snapshot(e.m.dir.naming(x.Name), c.Round); other != nil && other.Vid != snap.Vid {
		return refuse(Exists, "%s has another snapshot with the tag %s", x.Name, c.Round)
	} else if old.Vid != snap.Vid {
		// It has no writes that a snapshot lacks (M1, M5). Its readers keep the moment they have.
		work.inherit(old, e.m.lasting()&^(partSharing|partSettings|partMirror))
		e.putVDI(e.deleted(old.Vid))
	}
	if x.Staged != 0 {
		work.LastSnap++
		snap.SnapID = work.LastSnap
	}
	snap.Name, snap.Tag, snap.Origin, snap.Frozen = x.Name, c.Round, x.Origin, normal(c.Taken)
	snap.Mirror, snap.Common = c.Set, true
	work.Name, work.MirrorID, work.Shared = x.Name, x.ID, x.Shared
	if err := x.configure(work, c.Set, e.m.diskSettings()); err != nil {
		return err
	}
	e.keepOwnSetting(work, old)
	e.putVDI(snap, work)
	e.rewrapIf(x.Name, x.Encryption, func(v *VDI) bool { return v.Moment == nil }) // M10
	return nil
}

// contents returns the snapshot that has a VDI's data, and an empty working VDI on top of it. Both
// may be changed and then put.
func (e *edit) contents(c *MirrorUpdate, x *MirrorVDI, old *VDI) (snap, work *VDI, _ *Error) {
	if x.Staged != 0 {
		return e.stagedFor(c, x)
	}
	if old == nil {
		return nil, nil, refuse(Missing, "the standby has no copy of %s", x.Name)
	}
	vid := e.newVid(x.Name)
	if vid == 0 {
		return nil, nil, refuse(Invalid, "every VDI number is in use")
	}
	if to := e.m.inRound(old, c.Round); to != nil && e.m.OriginOf(to) == x.Origin {
		return e.vdi(to.Vid), &VDI{Vid: vid, Gen: e.index, Size: to.Size, Parent: to.Vid, Root: to.Root, RootGen: to.RootGen,
			Disk: e.index, Pool: to.Pool, Created: e.now, Encryption: to.Encryption}, nil
	}
	if x.Base == "" || x.Base != e.m.Holds(old) {
		return nil, nil, refuse(Stale, "the copy of %s is not known to equal %.80q", x.Name, x.Base)
	}
	// Nobody could write it, so the groups have nothing to make durable (R22).
	e.freeze(old, vid)
	return e.vdi(old.Vid), e.vdi(vid), nil
}

func (e *edit) stagedFor(c *MirrorUpdate, x *MirrorVDI) (snap, work *VDI, _ *Error) {
	work = e.m.Working(MirrorStagingName(c.Set, x.ID))
	if work == nil || work.Identity() != x.Staged {
		return nil, nil, refuse(Stale, "the data of %s was deleted, or another round has replaced it", x.Name)
	}
	snaps := e.m.Snapshots(work.Name)
	if len(snaps) != 1 || snaps[0].Vid != work.Parent || snaps[0].Size != work.Size || work.State == Closing || len(e.m.UsersOf(work.Vid)) > 0 {
		return nil, nil, refuse(Busy, "%s is in use, or not whole: it needs one snapshot, which is its newest state", work.Name)
	}
	work = e.vdi(work.Vid)
	work.LastSnap = 0
	return e.vdi(snaps[0].Vid), work, nil
}

// configure gives a copy exactly the settings and attributes that the round lists.
func (x *MirrorVDI) configure(v *VDI, set string, known []DiskSetting) (refused *Error) {
	v.Settings = map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(x.Settings)) {
		value, err := parseAmong(known, key, x.Settings[key])
		if err != nil {
			return refuse(Invalid, "the standby cannot take a setting of %s: %v", x.Name, err)
		}
		if value != "" {
			v.Settings[key] = value
		}
	}
	v.Settings[MirrorSetting] = set
	v.Attributes, refused = changed(nil, &SetVDI{Attributes: x.Attributes})
	return refused
}
