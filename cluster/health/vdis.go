package health

import (
	"cmp"
	"maps"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// VDIHealth is the health of the worst group that a VDI has data in, or of a fill beneath it.
type VDIHealth uint8

// Each is worse than the one before.
const (
	VDIHealthy  VDIHealth = iota
	VDIMoving             // all copies are in sync, and some are moving
	VDIUnknown            // a node with its data did not report
	VDIDegraded           // copies or shards are missing, and requests continue
	VDIFull               // some writes fail for lack of space
	VDIDamaged            // reads of some blocks fail
	VDIPaused             // some requests wait
)

func (h VDIHealth) String() string {
	return [...]string{"healthy", "moving", "unknown", "degraded", "full", "damaged", "paused"}[h]
}

const objectBytes = 4 << 20

// rateGroups prepares View.VDI.
func (v *View) rateGroups() {
	v.pools, v.worst = map[uint16][]VDIHealth{}, map[uint16]VDIHealth{}
	full := map[state.GroupID]bool{}
	for _, f := range v.All(DriveFull) {
		maps.Copy(full, setOf(f.groups))
	}
	for i := range v.groups {
		g := &v.groups[i]
		h := VDIHealthy
		switch s := g.standing(); {
		case s >= stalled || g.led.Unreadable > 0:
			h = VDIPaused
		case g.led.Lost > 0:
			h = VDIDamaged
		case full[g.ID]:
			h = VDIFull
		case s > moving || g.led.Missing > 0:
			h = VDIDegraded
		case g.involves(v.unknown):
			h = VDIUnknown
		case s == moving:
			h = VDIMoving
		}
		v.pools[g.pool.ID], v.worst[g.pool.ID] = append(v.pools[g.pool.ID], h), max(v.worst[g.pool.ID], h)
	}
}

// VDI returns the health of a VDI or a snapshot.
func (v *View) VDI(vdi *state.VDI) VDIHealth {
	return max(v.ofGroups(vdi), v.ofFills(vdi), v.ofDisputes(vdi))
}

func (v *View) ofGroups(vdi *state.VDI) VDIHealth {
	if v.outage == NoQuorum || v.outage == Rescuing { // their findings say that guests are paused
		return VDIPaused
	}
	if v.pools == nil {
		return VDIUnknown
	}
	limit, worst := VDIHealthy, VDIHealthy
	for _, pool := range v.Map.PoolsOf(vdi) {
		limit = max(limit, v.worst[pool])
	}
	if limit == VDIHealthy {
		return limit
	}
	v.anyGroup(vdi, func(id state.GroupID) bool {
		worst = max(worst, v.pools[id.Pool()][id.Index()])
		return worst == limit
	})
	return worst
}

// anyGroup reports whether found is true for a group that a VDI has objects in, written or not. A
// VDI with more objects than its pool has groups counts as being in all of them.
func (f *Facts) anyGroup(vdi *state.VDI, found func(state.GroupID) bool) bool {
	objects, groups := (vdi.Size+objectBytes-1)/objectBytes, f.Map.Pools[vdi.Pool].PGs
	for i := range int(min(objects, uint64(groups))) {
		id := f.Map.Home(vdi, i)
		if objects <= uint64(groups) {
			id = f.Map.GroupFor(vdi, uint32(i))
		}
		if found(id) {
			return true
		}
	}
	return false
}

// vdisMax is how many VDIs a finding names.
const vdisMax = 20

// vdisOf returns the first VDIs that a finding affects, and how many it affects in all.
func (v *View) vdisOf(f *Finding) (names []string, count int) {
	if f.observed && len(f.groups) == 0 {
		return f.VDIs[:min(len(f.VDIs), vdisMax)], len(f.VDIs)
	}
	if len(f.groups) == 0 {
		return nil, 0
	}
	affected := map[uint16][]bool{}
	for _, p := range v.Map.LivePools() {
		affected[p.ID] = make([]bool, p.PGs)
	}
	for _, id := range f.groups {
		if g := v.Map.Group(id); g != nil { // a report may be older than the removal of a pool
			affected[id.Pool()][id.Index()] = f.Code != DataDisputed || !g.Narrowed() || g.Lost()
		}
	}
	var all []*state.VDI
	for _, vdi := range v.Map.VDIs {
		shown := vdi.State != state.Deleted || f.Code == TrashAway && vdi.Trash != nil
		disputed := f.Code == DataDisputed && v.ofDisputes(vdi) == VDIPaused
		if shown && (disputed || v.anyGroup(vdi, func(id state.GroupID) bool { return affected[id.Pool()][id.Index()] })) {
			all = append(all, vdi)
		}
	}
	slices.SortFunc(all, func(a, b *state.VDI) int {
		return cmp.Or(cmp.Compare(interest(b), interest(a)), cmp.Compare(a.Name, b.Name), cmp.Compare(a.SnapID, b.SnapID))
	})
	for _, vdi := range all[:min(len(all), vdisMax)] {
		names = append(names, vdi.Address())
	}
	return names, len(all)
}

// interest is highest for VDIs, and lowest for the snapshots that no person has taken.
func interest(v *state.VDI) int {
	switch {
	case v.SnapID == 0:
		return 2
	case v.ByRule || v.Mirror != "":
		return 0
	}
	return 1
}
