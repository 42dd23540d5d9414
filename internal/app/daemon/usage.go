package daemon

import (
	"cmp"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Usage sums what VDIs hold in the groups that this node is primary of.
func (l *localNode) Usage() manage.Usage {
	u := manage.Usage{}
	l.eachLayer(l.Map(), func(_ state.GroupID, _, owner objstore.Vid, used objstore.Usage) {
		u[owner] += uint64(used.Present) * objstore.BlockSize
	})
	return u
}

// footprints sums what these blocks take on the drives of all nodes.
func (l *localNode) footprints() manage.Footprints {
	all, m := manage.Footprints{}, l.Map()
	stays := map[state.GroupID]map[objstore.Vid]int64{}
	l.eachLayer(m, func(id state.GroupID, vid, owner objstore.Vid, used objstore.Usage) {
		p, plain := m.Pool(id.Pool()), (used.Present-used.Encoded)*objstore.BlockSize
		f := manage.Footprint{Stored: uint64(plain) * uint64(p.Copies), Zeroed: uint64(used.Zero) * objstore.BlockSize}
		if p.Code.Encodes() {
			f.Stored += uint64(used.Packed) * uint64(p.Code.Shards()) / uint64(p.Code.Data)
			if _, known := stays[id]; !known {
				stays[id] = l.n.Erasure().Unencodable(id)
			}
			f.ToEncode = uint64(max(0, plain-stays[id][vid]))
		}
		all[owner] = all[owner].Plus(f)
	})
	return all
}

// eachLayer calls f for what each vid has in each group that this node is primary of. owner is the
// VDI that it counts for: a base holds the blocks of its heir.
func (l *localNode) eachLayer(m *state.Map, f func(id state.GroupID, vid, owner objstore.Vid, used objstore.Usage)) {
	heirs := map[objstore.Vid]objstore.Vid{}
	for _, b := range m.Bases() {
		if b.Heir != nil {
			heirs[b.VDI.Vid] = b.Heir.Vid
		}
	}
	self := l.ID()
	for _, st := range l.n.Stores() {
		for _, id := range st.Groups() {
			g := m.Group(state.GroupID(id))
			if g == nil || g.Primary.Node != self {
				continue
			}
			st.Group(id).UsedAll(func(vid objstore.Vid, used objstore.Usage) bool {
				if v := m.VDI(vid); v == nil || m.Home(v, g.ID.Index()) == g.ID { // a transfer has it in two groups
					f(g.ID, vid, cmp.Or(heirs[vid], vid), used)
				}
				return true
			})
		}
	}
}
