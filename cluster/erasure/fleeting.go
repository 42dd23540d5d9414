package erasure

import (
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// A block that only minutely snapshots can read is freed within hours, so it is not encoded. One
// that such a snapshot passes on to its VDI is encoded like any other.

// blockSet has a bit for each block of an object.
type blockSet [objstore.ObjectSize / objstore.BlockSize / 64]uint64

func (s *blockSet) has(block uint16) bool { return s != nil && s[block/64]>>(block%64)&1 != 0 }

// fleeting returns the blocks of the object's layers that only minutely snapshots can read.
func (a *attempt) fleeting() (map[objstore.Vid]*blockSet, error) {
	m, root := a.pg.rt.Map(), a.key.Root()
	if !slices.ContainsFunc(a.data.Vids(a.key), func(vid objstore.Vid) bool { return m.VDI(vid) != nil && m.VDI(vid).Minutely }) {
		return nil, nil
	}
	written := map[objstore.Vid]blockSet{}
	err := a.eachLayer(0, func(v *objstore.UnitVersion) bool {
		var set blockSet
		for _, bl := range v.Blocks {
			set[bl.Block/64] |= 1 << (bl.Block % 64)
		}
		written[v.Vid] = set
		return true
	})
	return hiddenFromKeepers(m, root, written), err
}

// hiddenFromKeepers returns, for each minutely snapshot of a family, the blocks that are
// overwritten on every way from it to a VDI that stays.
func hiddenFromKeepers(m *state.Map, root objstore.Vid, written map[objstore.Vid]blockSet) map[objstore.Vid]*blockSet {
	children := map[objstore.Vid][]*state.VDI{}
	for _, v := range m.VDIs {
		if v.Root == root {
			children[v.Parent] = append(children[v.Parent], v)
		}
	}
	hidden := map[objstore.Vid]*blockSet{}
	var visit func(v *state.VDI) blockSet
	visit = func(v *state.VDI) (set blockSet) {
		goes := m.Transient(v) || v.Dead()
		for i := 0; goes && i < len(set); i++ {
			set[i] = ^uint64(0)
		}
		for _, child := range children[v.Vid] {
			above, own := visit(child), written[child.Vid]
			for i := range set {
				set[i] &= above[i] | own[i]
			}
		}
		if goes && !v.Dead() {
			hidden[v.Vid] = new(set)
		}
		return set
	}
	for _, v := range children[0] {
		visit(v)
	}
	return hidden
}
