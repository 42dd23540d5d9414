package simulation

import (
	"math/rand/v2"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Every simulated drive begins with this class. A machine's first drive keeps it, so the class has
// as many nodes as the faults count on.
const fastClass = "ssd"

// changeClass confines a VDI to the fast drives or releases it, or changes the class of a second
// drive, whose groups must then move.
func (w *sim) changeClass(r *rand.Rand) {
	m := w.Map()
	if len(m.VDIs) == 0 {
		return
	}
	n := w.Machine(r.IntN(len(w.Machines()))).Node()
	if n != nil && w.has[twoDrives] && r.IntN(2) == 0 {
		for _, d := range n.Disks() {
			if d.Dir == secondDisk {
				set := &state.SetClass{Disk: d.UUID, Class: []string{"hdd", "hdd", ""}[r.IntN(3)]}
				_, err := w.try(&state.Command{SetClass: set})
				if w.event("class %q for the second drive of node %d: %v", set.Class, n.Self().Node, err); err == nil {
					w.seen.add("classes: a drive changed its class")
				}
			}
		}
		return
	}
	v, class := m.VDIs[r.IntN(len(m.VDIs))], fastClass
	if m.ClassOf(v) != "" {
		class = state.AnyClass
	}
	_, err := w.try(&state.Command{AlterCopy: &state.AlterCopy{Name: v.Name, Class: class}})
	if w.event("class %s for %s: %v", class, v.Name, err); err == nil {
		w.seen.add(classes)
	}
}
