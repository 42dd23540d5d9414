package collect

import (
	"cmp"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// This file estimates what a purge would free on one drive. It counts only what can be freed now:
//
//	data                              comes back
//	of a group that takes no writes   no
//	of a VDI with two heirs           no
//	of a VDI with one heir            as far as the heir may have overwritten it
//	of a family in a transfer         only if the whole family goes
//	shards                            if the group has all its copies, or the whole family goes (E4)

// holdings is what one drive holds, in groups where the collector can work.
type holdings struct {
	m        *state.Map
	plain    map[objstore.Vid]int64          // bytes
	shards   map[objstore.Vid]shardBytes     // by the root of their family
	sample   map[objstore.Vid]objstore.Usage // in all of the node's copies
	families map[objstore.Vid][]*state.VDI   // by root, children before their parents
	packed   map[objstore.Vid]int64          // the sum of each family's sample
	pools    map[uint16]bool                 // that have data on the drive
}

type shardBytes struct {
	all      int64
	complete int64 // in groups that have all their copies
}

func newHoldings(m *state.Map) *holdings {
	h := &holdings{m: m, plain: map[objstore.Vid]int64{}, shards: map[objstore.Vid]shardBytes{}, sample: map[objstore.Vid]objstore.Usage{},
		families: map[objstore.Vid][]*state.VDI{}, packed: map[objstore.Vid]int64{}, pools: map[uint16]bool{}}
	for _, v := range slices.SortedFunc(slices.Values(m.VDIs), func(a, b *state.VDI) int { return cmp.Compare(b.Gen, a.Gen) }) {
		h.families[v.Root] = append(h.families[v.Root], v)
	}
	return h
}

// addLayer counts what a VDI has in one of the node's copies. here says that it is on the drive.
func (h *holdings) addLayer(id state.GroupID, vid objstore.Vid, u objstore.Usage, here bool) {
	v, g := h.m.VDI(vid), h.m.Group(id)
	if v == nil || g == nil {
		return
	}
	s := h.sample[vid]
	h.sample[vid] = objstore.Usage{Present: s.Present + u.Present, Zero: s.Zero + u.Zero, Packed: s.Packed + u.Packed}
	h.packed[v.Root] += u.Packed
	if here && h.m.TakesWrites(g) {
		h.pools[id.Pool()] = true
		h.plain[vid] += (u.Present - u.Encoded) * objstore.BlockSize
	}
}

// addShard counts a shard on the drive.
func (h *holdings) addShard(g *state.Group, root objstore.Vid, bytes int64) {
	s := h.shards[root]
	if s.all += bytes; h.m.HasAllCopies(g) {
		s.complete += bytes
	}
	h.shards[root], h.pools[g.ID.Pool()] = s, true
}

// bytes is what a VDI takes on the drive, while other VDIs of its family stay. A shard's name tells
// only its family, so the node's copies serve as a sample of each VDI's share.
func (h *holdings) bytes(v *state.VDI) int64 {
	return h.plain[v.Vid] + part(h.shards[v.Root].complete, h.sample[v.Vid].Packed, h.packed[v.Root])
}

// part is the fraction n/of of bytes, and at most all of them.
func part(bytes, n, of int64) int64 {
	if of <= 0 {
		return 0
	}
	return int64(float64(bytes) * float64(min(n, of)) / float64(of))
}

// gain is the most that the drive gets back when the VDIs of a family go for which gone is true.
func (h *holdings) gain(root objstore.Vid, gone func(*state.VDI) bool) (bytes int64) {
	family, t := h.families[root], h.m.TransferOf(root)
	if !slices.ContainsFunc(family, func(v *state.VDI) bool { return !gone(v) && !keptForHeirs(v) }) && h.mayEnd(t) {
		for _, v := range family {
			bytes += h.plain[v.Vid]
		}
		return bytes + h.shards[root].all
	}
	if t != nil {
		return 0
	}
	type heirs struct {
		count  int
		blocks int64 // that the only heir has, with what is merged into it
	}
	above := map[objstore.Vid]heirs{}
	for _, v := range family {
		on, u := above[v.Vid], h.sample[v.Vid]
		switch {
		case !gone(v) && (on.count > 0 || !keptForHeirs(v)) || on.count > 1:
			on = heirs{1, u.Present + u.Zero}
		case on.count == 0:
			bytes += h.bytes(v)
			continue
		default:
			bytes += part(h.bytes(v), on.blocks, u.Present)
			on.blocks = max(on.blocks, u.Present+u.Zero)
		}
		above[v.Parent] = heirs{above[v.Parent].count + 1, on.blocks}
	}
	return bytes
}

// keptForHeirs reports whether v is a deleted fill, as that of an import is. It goes with the last
// VDI above it.
func keptForHeirs(v *state.VDI) bool {
	return v.Fill != nil && v.State == state.Deleted && v.Trash == nil && !v.Held
}

// mayEnd reports whether a transfer, which may be nil, ends once it has nothing to copy.
func (h *holdings) mayEnd(t *state.Transfer) bool {
	for i := 0; t != nil && i < h.m.Pools[t.To].PGs; i++ {
		if !t.Switched.Has(i) && !h.m.MaySwitch(t, i) {
			return false
		}
	}
	return true
}

// coming is the most that the drive gets back without another purge.
func (h *holdings) coming() (bytes int64) {
	lives := map[objstore.Vid]bool{}
	for root, family := range h.families {
		if lives[root] = slices.ContainsFunc(family, func(v *state.VDI) bool { return !v.Dead() }); !lives[root] {
			bytes += h.gain(root, (*state.VDI).Dead)
		}
	}
	for root, s := range h.shards {
		if h.families[root] == nil { // they wait for the sweep
			bytes += s.all
		}
	}
	for _, s := range h.m.CollectSteps() {
		if lives[s.VDI.Root] {
			bytes += h.bytes(s.VDI)
		}
	}
	for _, b := range h.m.Bases() {
		switch {
		case !lives[b.VDI.Root]:
		case b.Work == state.BaseRelease:
			bytes += h.bytes(b.VDI)
		case b.Work == state.BaseMerge: // the base loses only the blocks that its heir overwrote
			bytes += min(h.bytes(b.VDI), h.bytes(b.Heir))
		}
	}
	return bytes
}

// trashToPurge chooses the items that go for the shortage of a drive. Until writes are about to
// fail, items stay that neither end the shortage nor relieve it noticeably.
func (h *holdings) trashToPurge(sp objstore.Space) []state.TrashItem {
	need := shortage(sp)
	if sp.Free < shortMargin {
		return h.toPurge(need, 0, false)
	}
	return h.toPurge(need, need/reliefShare, false)
}

// toPurge chooses the first items of purgeOrder that free need bytes, without those that add
// nothing. If the whole trash frees less, it chooses nothing if all is set. Otherwise it chooses
// what frees something, except for items that together free at most spare bytes.
func (h *holdings) toPurge(need, spare int64, all bool) (items []state.TrashItem) {
	if need -= h.coming(); need <= 0 {
		return nil
	}
	purged, gains, total := map[uint64]bool{}, map[objstore.Vid]int64{}, int64(0)
	gone := func(v *state.VDI) bool { return v.Dead() || v.Trash != nil && purged[v.Trash.ID] }
	set := func(it state.TrashItem, yes bool) {
		purged[it.ID] = yes
		for i, v := range it.VDIs {
			if i == 0 || v.Root != it.VDIs[i-1].Root {
				gain := h.gain(v.Root, gone) - h.gain(v.Root, (*state.VDI).Dead)
				total, gains[v.Root] = total+gain-gains[v.Root], gain
			}
		}
	}
	for _, it := range purgeOrder(h.m) {
		if total < need {
			items = append(items, it)
			set(it, true)
		}
	}
	if all && total < need {
		return nil
	}
	enough := need
	if total < need {
		enough = total - spare
	}
	for _, it := range slices.Backward(items) {
		if set(it, false); total < enough {
			set(it, true)
		}
	}
	return slices.DeleteFunc(items, func(it state.TrashItem) bool { return !purged[it.ID] })
}
