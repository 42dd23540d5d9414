package world

import (
	"slices"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// The next pool of the rescued cluster gets the number of one that the lost side has made.
func TestN3ALostPoolLeavesNoCopies(t *testing.T) {
	Run(t, Options{MinCopies: 1}, func(t *testing.T, w *World) {
		survivor, late := w.Machine(0), w.Others(w.Machine(0))
		survivor.Isolate()
		w.untilNoLease(survivor)
		w.Propose(&state.Command{CreateVDI: &state.CreateVDI{Name: "theirs", Size: stripeCount << 22, Copies: 2}})
		storeStripes(t, late[0], "theirs", 1)
		keeps := func(m *Machine) bool {
			return slices.ContainsFunc(m.Node().Stores()[0].Groups(), func(id objstore.GroupID) bool { return state.GroupID(id).Pool() == 1 })
		}
		if !keeps(late[0]) {
			t.Fatal("the lost side has no copy of its pool")
		}
		w.lose(late...)
		w.Net.HealAll()
		mustRescue(t, survivor)
		for _, m := range late {
			m.Start()
			mustRejoin(t, m)
		}
		w.Until(time.Minute, "the copies are deleted", func() bool { return !slices.ContainsFunc(late, keeps) })
		w.Whole()
	})
}
