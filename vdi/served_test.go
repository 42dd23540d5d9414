package vdi_test

import (
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// TestOnlyAfterRenameAndRollback: a backend keeps to its VDI, also if no client connects between
// the two, and another VDI takes the old name.
func TestOnlyAfterRenameAndRollback(t *testing.T) {
	world.Run(t, world.Options{Nodes: 1, Groups: 2}, func(t *testing.T, w *world.World) {
		gw := w.Machine(0).Gateway()
		w.Create("a", 1<<20)
		w.Snapshot("a", "good")
		b := vdi.NewBackend(gw, vdi.BackendOptions{Only: "a"})
		for _, names := range [][2]string{{"a", "b"}, {"b", "c"}} {
			w.Propose(&state.Command{RenameVDI: &state.RenameVDI{Name: names[0], New: names[1]}})
			w.Create(names[0], 2<<20)
			gw.WaitMap(w.Ctx, w.Propose(&state.Command{Rollback: &state.Rollback{Name: names[1], Snap: "good"}}).Index)
			d, info, err := b.Open(w.Ctx, "a")
			if err != nil {
				t.Fatal(err)
			}
			d.Close()
			if info.Size != 1<<20 {
				t.Fatalf("after the rename to %s it serves the namesake", names[1])
			}
			w.Until(time.Minute, "the session has ended", func() bool { return len(w.Map().Sessions) == 0 })
		}
	})
}
