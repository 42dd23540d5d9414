package state

import (
	"cmp"
	"strings"
)

// Ref finds a working VDI or a snapshot again in later maps, whatever its name is by then. No
// command depends on it.
type Ref struct {
	Name     string // VDI.Address, as it was seen last
	Identity uint64
	Trace
}

// Trace tells a VDI from others that share its identity (VDI.Identity). It has the fields of the
// VDI as it was seen last. The zero value says nothing.
type Trace struct {
	Root     uint32 `json:"root"`
	Vid      uint32 `json:"vid"`
	Gen      uint64 `json:"gen"`
	MirrorID string `json:"mirrorID,omitempty"`
}

// Trace describes the VDI as it is now.
func (v *VDI) Trace() Trace { return Trace{v.Root, v.Vid, v.Gen, v.MirrorID} }

// Ref refers to the VDI.
func (v *VDI) Ref() Ref { return Ref{v.Address(), v.Identity(), v.Trace()} }

// Find returns what r refers to. It returns nil if that is gone, or if it has another name and
// several VDIs could be it.
func (m *Map) Find(r Ref) *VDI {
	name, snap, _ := strings.Cut(r.Name, ":")
	named := m.Working(name)
	if snap != "" {
		named, _ = m.Lookup(name, snap)
	}
	fits := func(v *VDI) bool {
		if snap != "" {
			return v.State == Frozen && v.Identity() == r.Identity && (r.Vid == 0 || v.Vid == r.Vid)
		}
		return v.State <= Closing && m.MayContinue(v, r)
	}
	if named != nil && fits(named) {
		return named
	}
	// A working VDI that has the name and the identity is rejected only for one that fits better.
	if named != nil && (snap != "" || named.Disk != r.Identity || named.Root != r.Root) {
		named = nil
	}
	var found *VDI
	for _, v := range m.VDIs {
		if fits(v) && (snap != "" || m.AtLevel(2)) {
			if found != nil {
				return named
			}
			found = v
		}
	}
	return cmp.Or(found, named)
}

// MayContinue reports whether v, a working VDI or a snapshot, can be the working VDI of r or a
// later state of it.
func (m *Map) MayContinue(v *VDI, r Ref) bool {
	switch {
	case v.Disk != r.Identity:
		return false
	case r.Vid == 0:
		return true
	case v.Root != r.Root:
		return false
	case v.Disk == v.RootGen: // it has begun the family, so no sibling has its identity
		return true
	}
	var id string
	if work := m.Working(v.Name); work != nil {
		id = work.MirrorID
	}
	if id != "" && id == r.MirrorID {
		return true
	}
	if seen := m.VDI(r.Vid); seen != nil && seen.Gen == r.Gen {
		if seen.State == Frozen && seen.Name == v.Name { // also on a branch that a promotion has left
			return true
		}
		for v != nil && v.Vid != seen.Vid {
			v = m.VDI(v.Parent)
		}
		return v != nil
	}
	// The layer is gone, or this map is older than it.
	return (v.Gen > r.Gen || m.Index < r.Gen) && (id == "" || r.MirrorID == "")
}

// Same reports whether a and b refer to one VDI. In doubt they do, so that locks exclude each
// other.
func (m *Map) Same(a, b Ref) bool {
	if a.Identity != b.Identity || a.Root != b.Root && a.Vid != 0 && b.Vid != 0 {
		return false
	}
	x, y := m.Find(a), m.Find(b)
	return x == nil || y == nil || x.Vid == y.Vid
}
