package replica

import (
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// A large deleted snapshot stays as a base, and the snapshot above it is merged down (R32, and
// cluster/state/bases.go). The collector decides when. This file hides from clients that blocks
// have moved into an older layer.

// owner is the layer that a reader is told for a block that lies in a layer of its chain. A base
// holds blocks of newer snapshots, which would pass for unchanged since the base. So they count as
// those of the next VDI above that is not deleted, as they would after a merge up.
func (v *view) owner(chain []objstore.VidGen, layer objstore.Vid) objstore.Vid {
	if d := v.m.VDI(layer); d == nil || d.Base == nil {
		return layer
	}
	at := slices.IndexFunc(chain, func(a objstore.VidGen) bool { return a.Vid == layer })
	for at > 0 && v.m.VDI(chain[at].Vid).Dead() {
		at--
	}
	return chain[at].Vid
}

// mayBeBase says that blocks of newer layers may have been merged down into a layer.
func mayBeBase(m *state.Map, vid uint32, gen uint64) bool {
	d := m.VDI(vid)
	return d == nil || d.Gen != gen || d.Base != nil
}
