package state

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
)

// A snapshot's content can change in three ways: a force sets a group back to a time before the
// snapshot was complete, a rescue continues from a freeze that may not have been committed, or a
// fill beneath it is given up. The snapshot is then altered, and has a new origin. So no backup and
// no copy of what it held before passes for it (H8).

// alteredMark begins the last part of an altered snapshot's origin.
const alteredMark = "/~"

// IsAltered reports whether an origin is that of an altered snapshot, or of a copy of one.
func IsAltered(origin string) bool { return strings.Contains(origin, alteredMark) }

// Unaltered returns the origin that a snapshot had when it was taken.
func Unaltered(origin string) string {
	first, _, _ := strings.Cut(origin, alteredMark)
	return first
}

func (m *Map) alteredOrigin(first string, index uint64) string {
	return fmt.Sprintf("%s%s%016x", Unaltered(first), alteredMark, fnv1a(fmt.Sprint(m.Site(), " ", index)))
}

// alter marks the snapshots that match, also those that are in the trash or still being read.
func (e *edit) alter(match func(*VDI) bool) {
	var changed []*VDI
	for _, v := range e.m.VDIs {
		if v.SnapID != 0 && !v.Dead() && match(v) {
			v = e.vdi(v.Vid)
			v.Altered, v.Agreed = e.index, nil
			changed = append(changed, v)
		}
	}
	e.putVDI(changed...)
}

// Setbacks are the groups that a force takes back in time. Each has the map index up to which its
// copy is known to have all flushed data; 0: nothing is known.
type Setbacks map[GroupID]uint64

// Add notes what force does to a group. fate and set are the results of Map.Fates.
func (s Setbacks) Add(g *Group, fate Fate, set []Member) {
	switch fate {
	case Empty:
		s[g.ID] = 0
	case Older:
		s[g.ID] = math.MaxUint64
		for _, b := range set {
			// The map may have forgotten a copy that disputes the group.
			s[g.ID] = min(s[g.ID], cmp.Or(g.oldOf(b.Node), &OldCopy{}).Index)
		}
	}
}

func (s Setbacks) inPools(pools []uint16) bool {
	for id := range s {
		if slices.Contains(pools, id.Pool()) {
			return true
		}
	}
	return false
}

// earliest returns a function that gives the lowest index among the groups that have objects of a
// VDI; false: none has any.
func (s Setbacks) earliest(m *Map) func(*VDI) (uint64, bool) {
	const (
		none = math.MaxUint64
		// A VDI with so many objects for each group is taken to have some in all groups.
		plenty = 8
	)
	type extent struct {
		root    uint32
		objects uint64
	}
	known := map[extent]uint64{}
	find := func(v *VDI, objects uint64) uint64 {
		index := uint64(none)
		if objects > plenty*uint64(m.Pools[v.Pool].PGs) {
			for id, at := range s {
				if slices.Contains(m.PoolsOf(v), id.Pool()) {
					index = min(index, at)
				}
			}
			return index
		}
		for i := range uint32(objects) {
			if at, ok := s[m.GroupFor(v, i)]; ok {
				index = min(index, at)
			}
		}
		return index
	}
	return func(v *VDI) (uint64, bool) {
		x := extent{v.Root, (v.Size + objectBytes - 1) / objectBytes}
		if _, ok := known[x]; !ok {
			known[x] = find(v, x.objects)
		}
		return known[x], known[x] != none
	}
}

// Arrivals returns a function that gives the map index at which a fill or a transfer last completed
// the data of a VDI, or of a layer beneath it. A copy from before then may lack that data.
func (m *Map) Arrivals() func(*VDI) uint64 {
	known := map[*VDI]uint64{}
	return func(v *VDI) (index uint64) {
		var chain []*VDI
		for ; v != nil; v = m.VDI(v.Parent) {
			if at, ok := known[v]; ok {
				index = at
				break
			}
			chain = append(chain, v)
		}
		for _, v := range slices.Backward(chain) {
			index = max(index, v.Arrived)
			known[v] = index
		}
		return index
	}
}

// Alters returns a function that reports whether these setbacks may change a snapshot. An
// unfinished fill gets its blocks again.
func (m *Map) Alters(back Setbacks) func(snap *VDI) bool {
	earliest, arrived := back.earliest(m), m.Arrivals()
	return func(v *VDI) bool {
		at, some := earliest(v)
		return some && v.Fill == nil && (at == 0 || max(v.FrozenAt, arrived(v)) > at || m.TransferOf(v.Root) != nil)
	}
}

// setBack brings the directory in line with groups that a force has taken back in time.
func (e *edit) setBack(back Setbacks) {
	e.collectAgain(back)
	e.alter(e.m.Alters(back))
	earliest := back.earliest(e.m)
	e.voidProgress(func(v *VDI) bool { _, some := earliest(v); return some })
}

// voidProgress makes the restores, fills and repairs of some VDIs begin again.
func (e *edit) voidProgress(affected func(*VDI) bool) {
	for _, v := range slices.Clone(e.m.VDIs) {
		_, staged := cutRestoring(v.Name)
		if staged = staged && v.State <= Closing; !staged && v.Fill == nil && v.Agreed == nil {
			continue
		}
		switch {
		case !affected(v):
		case staged: // its checkpoint would vouch for blocks that are gone
			e.dropStaged(e.m.VDI(v.Vid))
		case v.Fill != nil:
			e.fillAgain(v)
		default: // the repair that it records may be lost
			v = e.vdi(v.Vid)
			v.Agreed = nil
			e.putVDI(v)
		}
	}
}

// fillAgain makes all objects of a fill pending. The next filler writes the blocks that are absent.
func (e *edit) fillAgain(v *VDI) {
	f := *v.Fill
	f.Total = (v.Size + objectBytes - 1) / objectBytes
	f.Pending, f.Rate = Ranges{{0, f.Total}}, 0
	e.endFiller(v.Vid)
	e.putFill(v.Vid, f)
}

// readsThrough reports whether a layer is in a VDI's chain.
func (m *Map) readsThrough(v, layer *VDI) bool {
	for v != nil && v.Gen > layer.Gen && v.Root == layer.Root {
		v = m.VDI(v.Parent)
	}
	return v != nil && v.Vid == layer.Vid
}

// stamp is the map index of this command, for fields of level 6. Below that level it is 0.
func (e *edit) stamp() uint64 {
	if e.m.AtLevel(6) {
		return e.index
	}
	return 0
}
