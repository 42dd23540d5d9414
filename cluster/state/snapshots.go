package state

import (
	"cmp"
	"slices"
	"time"
)

// closeVDI begins a snapshot, or those of several VDIs at once: primaries park new writes to the
// vids (R22).
func (e *edit) closeVDI(c *CloseVDI) *Error {
	if err := e.m.checkTag(c.Tag); err != nil {
		return err
	}
	if c.Minutely {
		return e.closeMinutely(c)
	}
	if c.Quiesce {
		return e.requestQuiesce(c)
	}
	var all []*VDI
	for _, name := range append([]string{c.Name}, c.Also...) {
		v, err := e.close(name, c)
		if err != nil {
			return err
		}
		if v.Quiesce.reserves(c.Tag) {
			return v.Quiesce.busy()
		}
		all = append(all, v)
	}
	e.res.Vid = all[0].Vid
	e.closeTogether(all)
	return nil
}

// closeTogether puts VDIs that close has returned.
func (e *edit) closeTogether(all []*VDI) {
	for _, v := range all {
		for _, w := range all {
			if w != v {
				v.CloseWith = append(v.CloseWith, w.Vid)
			}
		}
	}
	e.putVDI(all...)
}

// close returns a VDI as it is while its snapshot is taken.
func (e *edit) close(name string, c *CloseVDI) (*VDI, *Error) {
	v := e.m.Working(name)
	switch {
	case v == nil:
		return nil, refuse(Missing, textNoVDI)
	case v.State == Closing:
		return nil, snapshotUnderWay("another", name)
	case c.ByRule != 0 && (v.Gen != c.ByRule || v.Settings[SnapshotsSetting] == ""):
		return nil, refuse(Stale, "%s has another snapshot since, or no rule any more", name)
	case c.Tag != "" && e.m.snapshot(e.m.dir.naming(name), c.Tag) != nil:
		return nil, refuse(Exists, "%s has a snapshot with the tag %s already", name, c.Tag)
	}
	if err := e.roomInFamily(v); err != nil {
		return nil, err
	}
	v = e.vdi(v.Vid)
	v.State, v.Closing, v.CloseTag, v.ByRule = Closing, e.index, c.Tag, c.ByRule != 0
	v.ByTenant = e.byTenant() || v.ByRule && v.OwnRule
	return v, nil
}

// Together are the VDIs whose snapshots are taken with that of v, and v: by vid.
func (m *Map) Together(v *VDI) []*VDI {
	all := []*VDI{v}
	for _, vid := range v.CloseWith {
		if w := m.VDI(vid); w != nil && w.State == Closing && w.Closing == v.Closing && w != v {
			all = append(all, w)
		}
	}
	slices.SortFunc(all, func(a, b *VDI) int { return cmp.Compare(a.Vid, b.Vid) })
	return slices.Compact(all)
}

// familyMax is how many VDIs a family may have: an object has room for 131,072 layers. Tests have
// smaller families.
var familyMax = 100_000

// roomInFamily refuses one more. Deleted ones count until they are collected.
func (e *edit) roomInFamily(v *VDI) *Error {
	if !e.m.AtLevel(2) || e.m.dir.tiesOf(v.Root).family < familyMax {
		return nil
	}
	n := 0
	for _, x := range e.m.VDIs {
		if x.Root == v.Root && x.RootGen == v.RootGen {
			n++
		}
	}
	if n >= familyMax {
		return refuse(Invalid, "%s, its snapshots and their clones are %d: delete snapshots that nobody needs", v.Name, n)
	}
	return nil
}

// closing finds the VDI whose snapshot is to be completed or given up.
func (e *edit) closing(vid uint32, id uint64) (*VDI, *Error) {
	v := e.m.VDI(vid)
	if v == nil || v.State != Closing || v.Closing != id {
		return nil, refuse(Stale, "snapshot %d of %06x is not being taken (any more)", id, vid)
	}
	return v, nil
}

// freezeVDI completes a snapshot, and those that were begun with it. Since they all freeze in one
// step, none has a write that began after another one's missing write had ended.
func (e *edit) freezeVDI(c *FreezeVDI) *Error {
	v, err := e.closing(c.Vid, c.Closing)
	if err != nil {
		return err
	}
	all := e.m.Together(v)
	for _, w := range all {
		for _, pool := range e.m.PoolsOf(w) {
			if err := e.reported(w, c, pool, v.Pool); err != nil {
				return err
			}
		}
	}
	for _, w := range all {
		vid := e.newVid(w.Name)
		if vid == 0 {
			return refuse(Invalid, "every VDI number is in use")
		}
		e.freeze(w, vid)
		if w == v {
			e.res.Vid = vid
		}
	}
	e.setFrozen(all)
	return nil
}

// reported checks that everything that a VDI's snapshot shall have is durable in a pool. first is
// the pool of c.Terms.
func (e *edit) reported(v *VDI, c *FreezeVDI, pool, first uint16) *Error {
	terms := c.Terms
	if pool != first {
		terms = nil
		for _, o := range c.Others {
			if o.Pool == pool {
				terms = o.Terms
			}
		}
	}
	groups := e.m.PoolGroups(pool)
	if len(terms) != len(groups) {
		return refuse(Invalid, "freeze %06x: %d terms for %d groups", v.Vid, len(terms), len(groups))
	}
	for i, g := range groups {
		if g.Term != terms[i] || g.Primary.Node == NoNode {
			return refuse(Stale, "freeze %06x: group %x is at term %d, not %d", v.Vid, uint32(g.ID), g.Term, terms[i])
		}
	}
	if s := e.m.Owing(v.Vid); s != nil {
		return refuse(Stale, "freeze %06x: %s has yet to send again what groups lost", v.Vid, s.Owner)
	}
	return nil
}

// freeze makes a VDI the snapshot. Its name gets a new vid on top of it. Sessions follow the name.
func (e *edit) freeze(v *VDI, vid uint32) {
	snap := e.vdi(v.Vid)
	next := e.vdi(v.Vid)
	snap.Unwritten, snap.Shortened, snap.Prepared = false, time.Time{}, 0
	next.Minutely, next.Unwritten = false, v.Unwritten || v.Minutely && len(e.m.SessionsOf(v.Vid)) == 0
	snap.State, snap.Tag, snap.SnapID, snap.Frozen, snap.Next = Frozen, v.CloseTag, v.LastSnap+1, e.now, vid
	snap.shed(wholeDisk &^ partSharing)
	snap.Closing, snap.CloseTag, snap.CloseWith, snap.SessFor, snap.Handover = 0, "", nil, "", nil
	snap.Tenure, snap.Revision, snap.RolledBackTo = Tenure{}, 0, VidGen{}
	snap.UniqueOrigin, snap.FrozenAt, next.ByTenant = e.m.AtLevel(3), e.stamp(), false
	snap.Quiesce, snap.Unquiesced, next.Quiesce = nil, nil, v.Quiesce.past(v.Closing, snap)
	e.putVDI(snap)
	next.Vid, next.Gen, next.Parent, next.Created = vid, e.index, v.Vid, e.now
	next.State, next.Closing, next.CloseTag, next.CloseWith, next.LastSnap, next.ByRule = Working, 0, "", nil, v.LastSnap+1, false
	e.putVDI(next)
	e.follow(v.Vid, vid)
	e.followExport(v, vid)
}

// follow moves the sessions of a vid to the one that took its name over.
func (e *edit) follow(from, to uint32) {
	if !slices.ContainsFunc(e.m.Sessions, func(s *Session) bool { return s.Vid == from }) {
		return
	}
	list := slices.Clone(e.m.Sessions)
	for i, s := range list {
		if s.Vid == from {
			moved := *s
			moved.Vid = to
			list[i] = &moved
		}
	}
	e.m.Sessions = list
}

// abortClose gives a snapshot up: parked writes go on.
func (e *edit) abortClose(c *AbortClose) *Error {
	v, err := e.closing(c.Vid, c.Closing)
	if err != nil {
		return err
	}
	e.giveUp(v.Vid)
	e.res.Vid = v.Vid
	return nil
}

// giveUp ends a snapshot that is being taken, and those that were begun with it. The VDIs are
// written again.
func (e *edit) giveUp(vid uint32) {
	all := e.m.Together(e.m.VDI(vid))
	for i, v := range all {
		all[i] = e.vdi(v.Vid)
		all[i].Minutely = false
		all[i].Quiesce, all[i].ByTenant = v.Quiesce.past(v.Closing, nil), false
		all[i].State, all[i].Closing, all[i].CloseTag, all[i].CloseWith, all[i].ByRule = Working, 0, "", nil, false
	}
	e.putVDI(all...)
}
