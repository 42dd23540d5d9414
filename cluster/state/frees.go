package state

// Frees judges whether data may be freed without harm to a living VDI. Replicas ask it about every
// entry that frees or merges (R28).
//
// It allows the CollectSteps of this map and of every older one, because a primary's map may be
// older than its replica's.
type Frees struct {
	m     *Map
	heirs map[uint32]*VDI
}

// Frees prepares the judgement of many entries.
func (m *Map) Frees() *Frees { return &Frees{m, m.heirsOf(m.deadNewestFirst(), false)} }

// MayDrop says that nobody reads a layer in this group: its VDI is gone, or deleted with nothing
// on top of it, or served by another group (R25).
func (f *Frees) MayDrop(layer VidGen, group GroupID) bool {
	v := f.find(layer)
	return layer.Gen <= f.m.Index && (v == nil || f.heir(v) == nil || f.m.Home(v, group.Index()) != group)
}

// MayMerge says that a layer is deleted, and that all who read it do so through the layer into.
func (f *Frees) MayMerge(layer, into VidGen) bool {
	if layer.Gen >= into.Gen || into.Gen > f.m.Index {
		return false
	}
	switch v, to := f.find(layer), f.find(into); {
	case v == nil: // all groups have reported it; this replica is catching up
		return true
	case to == nil:
		return v.Dead()
	default:
		return f.heir(v) == f.heir(to) && v.Root == to.Root && to.Fill == nil
	}
}

// MayMergeDown says that a layer is a base, and that all who read it do so through its child heir.
func (f *Frees) MayMergeDown(base, heir VidGen) bool {
	v, from := f.find(base), f.find(heir)
	return f.MayMerge(base, heir) && (v == nil || v.Base != nil && (from == nil || f.standsOn(from, v)))
}

// standsOn says that base is v's parent, or was so before a force revived layers in between. Only
// forced groups have anything of those, and their primaries have the newer map.
func (f *Frees) standsOn(v, base *VDI) bool {
	for v.Parent != base.Vid && f.m.VDI(v.Parent).revived() {
		v = f.m.VDI(v.Parent)
	}
	return v.Parent == base.Vid
}

// find returns a layer's VDI; nil: it is not in the map.
func (f *Frees) find(layer VidGen) *VDI {
	if v := f.m.VDI(layer.Vid); v != nil && v.Gen == layer.Gen {
		return v
	}
	return nil
}

// heir is the VDI that keeps v's blocks in the end; nil: nobody needs them.
func (f *Frees) heir(v *VDI) *VDI {
	if !v.Dead() {
		return v
	}
	return f.heirs[v.Vid]
}
