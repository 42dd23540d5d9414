package simulation

import (
	"math/rand/v2"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// alterCopies gives a disk one more copy, or takes it away again (R25). It does not wait for a
// transfer, so some are turned back. The faults count on the cluster's own number of copies, so no
// disk gets fewer.
func (w *sim) alterCopies(r *rand.Rand) {
	m := w.Map()
	if len(m.VDIs) == 0 {
		return
	}
	v, copies := m.VDIs[r.IntN(len(m.VDIs))], w.copies
	if w.code.Encodes() {
		w.alterCode(r, v.Name)
		return
	}
	if v.Pool == 0 && r.IntN(4) > 0 {
		copies++
	}
	_, err := w.try(&state.Command{AlterCopy: &state.AlterCopy{Name: v.Name, Copies: copies}})
	if w.event("%d copies of %s: %v", copies, v.Name, err); err == nil {
		w.seen.add(alterCopy)
	}
}

// place names a group by its index alone, which an object keeps in every pool.
func place(g state.GroupID) state.GroupID { return state.NewGroupID(0, g.Index()) }

// servedBy are the families, by RootGen, whose home a group is in one of the maps.
func servedBy(g state.GroupID, maps ...*state.Map) map[uint64]bool {
	families := map[uint64]bool{}
	for _, m := range maps {
		for _, v := range m.VDIs {
			if m.Home(v, g.Index()) == g {
				families[v.RootGen] = true
			}
		}
	}
	return families
}

// addNodesForTransfers follows the status where a transfer waits for more nodes than are left.
func (w *sim) addNodesForTransfers() {
	m, lacking := w.Map(), 0
	for _, t := range m.Transfers {
		lacking = max(lacking, min(m.Pool(t.From).Copies, m.Pool(t.To).Copies))
	}
	for _, n := range m.Nodes {
		if n.VNodes > 0 && !n.Removed && !n.Draining {
			lacking--
		}
	}
	for range lacking {
		x := w.addMachine("", 64)
		w.event("%s joins for a transfer", x.Host)
		x.run()
	}
}
