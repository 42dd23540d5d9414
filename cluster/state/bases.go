package state

import "fmt"

// A deleted snapshot is normally merged up into the layer above it. That takes one entry for each
// of its objects, and the oldest snapshot of a VDI has them all. So a large deleted snapshot stays
// as a hidden base, and the snapshot above it is merged down into the base instead (R32):
//
//	a ◀── b ◀── work        a has 10,000 objects, b has 3
//	a† ◀── b ◀── work       3 entries: a takes b's blocks, and b is empty
//	a† ◀── b† ◀── c ◀── work    an hour later b goes without an entry, and c is merged down
//
// A base is kept once and released once. After its release it is an ordinary deleted VDI again.

// Base is the state of a deleted VDI that is, or was, kept as a base.
type Base struct {
	// Released is the map index at which it ceased to be kept; 0: it is kept.
	Released uint64 `json:"released,omitempty"`
	// Merged marks the groups in which the VDI of generation Heir is merged down. Only the
	// collector's rest depends on it, no data.
	Heir   uint64 `json:"heir,omitempty"`
	Merged Marks  `json:"merged,omitempty"`
	// Revived says that a force has put the VDI back into the directory (merged.go).
	Revived bool `json:"revived,omitempty" level:"6"`
}

// kept says that the VDI is a base now.
func (v *VDI) kept() bool { return v.Base != nil && v.Base.Released == 0 }

// BaseChanges is the part of a collector's report that concerns bases. What no longer fits the map
// is skipped.
type BaseChanges struct {
	Keep    []VidGen `json:",omitempty"` // deleted VDIs that become bases
	Release []VidGen `json:",omitempty"` // bases
	// Merged are the heirs of bases, of which the report's groups hold nothing.
	Merged []VidGen `json:",omitempty"`
}

// BaseWork is what the collector has to do about a base.
type BaseWork uint8

const (
	// BaseIdle: the heir is merged down, or deleted VDIs in between have to go first.
	BaseIdle BaseWork = iota
	// BaseMerge: the heir is to be merged down.
	BaseMerge
	// BaseRelease: the base is of no more use.
	BaseRelease
)

// KeptBase is a base and what stands on it.
type KeptBase struct {
	VDI  *VDI
	Heir *VDI // the one VDI through which all readers see the base; nil: there is no reader
	Work BaseWork
}

// MergedIn says that a group has reported the heir merged down.
func (b KeptBase) MergedIn(group GroupID) bool {
	return b.VDI.Base.Heir == b.Heir.Gen && b.VDI.Base.Merged.Has(group.Index())
}

// Bases lists the bases that are kept.
func (m *Map) Bases() (list []KeptBase) {
	dead := m.deadNewestFirst()
	heirs, disputed := m.heirsOf(dead, false), m.disputedFamilies()
	for _, v := range dead {
		if v.kept() && disputed[v.Root] {
			list = append(list, KeptBase{v, heirs[v.Vid], BaseIdle})
		} else if v.kept() {
			list = append(list, KeptBase{v, heirs[v.Vid], m.workOn(v, heirs[v.Vid])})
		}
	}
	return list
}

func (m *Map) workOn(base, heir *VDI) BaseWork {
	switch parent := m.VDI(base.Parent); {
	case m.TransferOf(base.Root) != nil:
		return BaseIdle
	case heir == nil || heir.SnapID == 0: // a working VDI's writes would hide blocks for ever
		return BaseRelease
	case parent != nil && parent.kept(): // one is enough, so chains do not grow
		return BaseRelease
	case heir.Fill != nil: // F6
		return BaseIdle
	case heir.Parent != base.Vid: // the layers in between would hide the heir's blocks
		return BaseIdle
	case base.Base.Heir == heir.Gen && base.Base.Merged.Count() == m.Pools[base.Pool].PGs:
		return BaseIdle
	}
	return BaseMerge
}

// Freeing counts the deleted VDIs that the collector has to work on.
func (m *Map) Freeing() int {
	n := len(m.CollectSteps())
	for _, b := range m.Bases() {
		if b.Work != BaseIdle {
			n++
		}
	}
	return n
}

// BaseCandidates are the CollectSteps whose VDI may become a base instead: it would be merged into
// a snapshot that has no base yet.
func (m *Map) BaseCandidates() (list []CollectStep) {
	if !m.AtLevel(3) {
		return nil
	}
	hasBase := map[*VDI]bool{}
	for _, b := range m.Bases() {
		hasBase[b.Heir] = true
	}
	for _, s := range m.CollectSteps() {
		if s.VDI.Base == nil && s.Into != nil && s.Into.SnapID != 0 && !s.Into.kept() && !hasBase[s.Into] {
			list = append(list, s)
		}
	}
	return list
}

// reportable says that a report from the map of this index may mark v as collected. A group fills a
// base while it is kept, so what the group said before the release is void.
func (v *VDI) reportable(index uint64) bool {
	return v.Base == nil || v.Base.Released != 0 && index >= v.Base.Released
}

// changeBases applies a collector's report about bases.
func (e *edit) changeBases(c *BaseChanges, groups []GroupID) *Error {
	keep, release, merged := setOf(c.Keep), setOf(c.Release), setOf(c.Merged)
	var changed []*VDI
	hasBase := map[*VDI]bool{}
	for _, s := range e.m.BaseCandidates() {
		if keep[VidGen{s.VDI.Vid, s.VDI.Gen}] && !hasBase[s.Into] {
			v := e.vdi(s.VDI.Vid)
			v.Base, v.Collected, hasBase[s.Into] = &Base{}, nil, true
			changed = append(changed, v)
		}
	}
	for _, b := range e.m.Bases() {
		v := e.vdi(b.VDI.Vid)
		switch {
		case b.Work == BaseRelease && release[VidGen{v.Vid, v.Gen}]:
			v.Base = &Base{Released: e.index}
		case b.Work == BaseMerge && merged[VidGen{b.Heir.Vid, b.Heir.Gen}]:
			var err *Error
			if v.Base, err = e.m.mergedIn(b, groups); err != nil {
				return err
			}
		default:
			continue
		}
		changed = append(changed, v)
	}
	if len(changed) == 0 {
		return refuse(Stale, "no base is waiting for this report")
	}
	e.putVDI(changed...)
	return nil
}

// mergedIn returns the state of a base after more groups have merged its heir down.
func (m *Map) mergedIn(b KeptBase, groups []GroupID) (*Base, *Error) {
	pgs := m.Pools[b.VDI.Pool].PGs
	now := &Base{Heir: b.Heir.Gen, Merged: newMarks(pgs)}
	if b.VDI.Base.Heir == now.Heir {
		copy(now.Merged, b.VDI.Base.Merged)
	}
	for _, g := range groups {
		if g.Pool() != b.VDI.Pool || g.Index() >= pgs {
			return nil, refuse(Invalid, "merged %06x: it has nothing in group %x", b.Heir.Vid, uint32(g))
		}
		now.Merged.set(g.Index())
	}
	return now, nil
}

func setOf(list []VidGen) map[VidGen]bool {
	set := make(map[VidGen]bool, len(list))
	for _, x := range list {
		set[x] = true
	}
	return set
}

func (m *Map) checkBases() error {
	for _, v := range m.VDIs {
		b := v.Base
		if b == nil {
			continue
		}
		if !v.Dead() || b.Released > m.Index || v.kept() && len(v.Collected) > 0 {
			return fmt.Errorf("VDI %06x cannot be a base", v.Vid)
		}
		if b.Heir != 0 && len(b.Merged) != (m.Pools[v.Pool].PGs+7)/8 {
			return fmt.Errorf("base %06x has %d bytes of merged groups", v.Vid, len(b.Merged))
		}
	}
	return nil
}
