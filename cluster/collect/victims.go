package collect

import (
	"cmp"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// This file chooses the minutely snapshots that go for a drive's sake (W4). Ransomware fills
// drives, so the snapshots before a large change are the ones that people will ask for. The order
// is:
//
//	ordinary   no large change follows      oldest first
//	earlier    one follows later            oldest first
//	last       one follows at once          the smallest change first, and only for writes without room

const (
	// A change is large if it has largeBlocks on this node, and is largeFactor times the one
	// before.
	largeBlocks = 1024
	largeFactor = 4
	// helpMin is the least gain for which snapshots are purged when writes are about to fail.
	helpMin = 2 * objstore.ObjectSize
)

// worth orders snapshots. Beyond earlier, it grows with the change that follows.
type worth int64

const (
	ordinary worth = iota
	earlier
)

// moment is the snapshots that were taken together. They stay or go together.
type moment struct {
	worth     worth
	snapshots []*state.VDI
}

// historyToPurge chooses minutely snapshots that end the shortage of a drive, or else let its
// writes go on. It chooses none while the trash gives way, and none if that would not help.
func (h *holdings) historyToPurge(sp objstore.Space) []state.VidGen {
	need := shortage(sp)
	if len(h.trashToPurge(sp)) > 0 {
		return nil
	}
	coming, all := h.coming(), h.moments()
	cheap := slices.DeleteFunc(slices.Clone(all), func(m moment) bool { return m.worth > earlier })
	list, gain := h.fewest(cheap, need-coming)
	urgent := shortMargin - sp.Free - coming
	switch {
	case gain >= need-coming:
		return list
	case urgent <= 0:
		return nil
	}
	if urgent = max(urgent, helpMin); gain < urgent {
		list, gain = h.fewest(all, urgent)
	}
	if gain < urgent {
		return nil
	}
	return list
}

// fewest chooses the first moments that free need bytes, or all that free something. It leaves out
// what adds nothing.
func (h *holdings) fewest(moments []moment, need int64) (list []state.VidGen, total int64) {
	purged, gains := map[*state.VDI]bool{}, map[objstore.Vid]int64{}
	gone := func(v *state.VDI) bool { return v.Dead() || purged[v] }
	before := map[objstore.Vid]int64{}
	set := func(m moment, yes bool) {
		for _, v := range m.snapshots {
			if _, known := before[v.Root]; !known {
				before[v.Root] = h.gain(v.Root, gone)
			}
			purged[v] = yes
			gain := h.gain(v.Root, gone) - before[v.Root]
			total, gains[v.Root] = total+gain-gains[v.Root], gain
		}
	}
	taken := 0
	for ; taken < len(moments) && total < need; taken++ {
		set(moments[taken], true)
	}
	enough := min(total, need)
	for _, m := range slices.Backward(moments[:taken]) {
		if set(m, false); total < enough {
			set(m, true)
			for _, v := range m.snapshots {
				list = append(list, layerOf(v))
			}
		}
	}
	slices.Reverse(list)
	return list, total
}

// moments lists the snapshots that may go, in the order in which they do.
func (h *holdings) moments() []moment {
	byGen := map[uint64]moment{}
	for _, family := range h.families {
		if !slices.ContainsFunc(family, h.m.Transient) {
			continue
		}
		worths := h.worths(family)
		for _, v := range family {
			if m := byGen[v.Gen]; h.m.Transient(v) && h.m.ExportOf(v) == nil {
				byGen[v.Gen] = moment{max(m.worth, worths[v.Vid]), append(m.snapshots, v)}
			}
		}
	}
	var all []moment
	for _, m := range byGen {
		slices.SortFunc(m.snapshots, func(a, b *state.VDI) int { return cmp.Compare(a.Vid, b.Vid) })
		all = append(all, m)
	}
	slices.SortFunc(all, func(a, b moment) int {
		return cmp.Or(cmp.Compare(a.worth, b.worth), cmp.Compare(a.snapshots[0].Gen, b.snapshots[0].Gen))
	})
	return all
}

// worths rates the snapshots of a family by the changes that follow them.
func (h *holdings) worths(family []*state.VDI) map[objstore.Vid]worth {
	worths, usual := map[objstore.Vid]worth{}, h.usualChanges(family)
	for _, v := range family { // children come before their parents
		blocks, before := h.change(v)
		if v.State == state.Deleted || before == nil || before.Disk != v.Disk {
			continue
		}
		base, older := h.change(before)
		if older == nil {
			base = 0 // it holds the whole VDI, which is no change
		} else if !h.m.Transient(older) {
			base = min(base, usual[v.Disk]) // it also holds the changes of those that have expired
		}
		w := min(worths[v.Vid], earlier)
		if blocks >= largeBlocks && blocks >= largeFactor*base {
			w = max(worth(blocks-base), worths[v.Vid]+1) // an attack may begin just before a snapshot
		}
		worths[before.Vid] = max(worths[before.Vid], w)
	}
	return worths
}

// change returns how many blocks a layer has changed on this node since the snapshot before it, and
// that snapshot, which may be nil.
func (h *holdings) change(v *state.VDI) (blocks int64, before *state.VDI) {
	for {
		blocks += h.sample[v.Vid].Present + h.sample[v.Vid].Zero
		if v = h.m.VDI(v.Parent); v == nil || v.State != state.Deleted {
			return blocks, v
		}
	}
}

// usualChanges returns the median change of each disk's minutely snapshots.
func (h *holdings) usualChanges(family []*state.VDI) map[uint64]int64 {
	changes, medians := map[uint64][]int64{}, map[uint64]int64{}
	for _, v := range family {
		if h.m.Transient(v) {
			blocks, _ := h.change(v)
			changes[v.Disk] = append(changes[v.Disk], blocks)
		}
	}
	for disk, list := range changes {
		slices.Sort(list)
		medians[disk] = list[(len(list)-1)/2]
	}
	return medians
}
