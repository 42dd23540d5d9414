package archive_test

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// TestBackupOfLostWrites: the survivor of a rescue has missed two backups of vm, and none of idle.
// Only the last backup of vm outlasts the rule.
func TestBackupOfLostWrites(t *testing.T) {
	dir := t.TempDir()
	world.Run(t, world.Options{Nodes: 3, Groups: 2, MinCopies: 1}, func(t *testing.T, w *world.World) {
		other := world.New(t, world.Options{Nodes: 1, Groups: 2})
		defer other.End()
		other.Found()
		a, b := newSite(t, w, dir), newSite(t, other, dir)
		both := func(name string, want int) {
			t.Helper()
			if x, y := a.run(name), a.runTo(b.asTarget(a), name); x.Points != want || y.Points != want {
				t.Fatalf("%s has %d and %d backups, not %d", name, x.Points, y.Points, want)
			}
		}
		for _, name := range []string{"vm", "idle"} {
			a.create(name, "A")
			both(name, 1)
		}
		w.Pass(5 * time.Second)
		survivor := w.Machine(2)
		w.Kill(world.Kill, survivor)
		w.Pass(time.Minute)
		a.write("vm", 0, "B")
		both("vm", 1)
		both("vm", 1)
		lost := a.folders("vm")[0].Points[0].Head.Taken
		tag := b.m().Snapshots("vm")[0].Tag
		w.Kill(world.Kill, w.Others(survivor)...)
		survivor.Start()
		w.Until(5*time.Minute, "the cluster is rescued", func() bool {
			_, err := survivor.Rescue()
			return err == nil
		})
		a.node = 2
		a.reads("vm", "A")
		for range 2 {
			both("vm", 2)
			both("idle", 1)
		}
		a.warned(fmt.Sprintf("`sheep backup restore %s vm/ vm-lost --at ", dir))
		a.warned("`sheep vdi clone -a far:7000 vm vm-lost -s " + tag + "`")
		if len(a.warnings) != 2 {
			t.Errorf("each archive should warn once: %q", a.warnings)
		}
		b.restore("vm/", lost, "restored")
		b.reads("restored", "B")
		b.do(state.Command{CloneVDI: &state.CloneVDI{Name: "vm", Snap: tag, New: "vm-lost"}})
		b.reads("vm-lost", "B")
		b.reads("vm", "A")

		// The manual's way to remove them.
		file := a.folders("vm")[0].Points[0].File
		if err := os.Rename(file, strings.Replace(file, "-kept.", ".", 1)); err != nil {
			t.Fatal(err)
		}
		b.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: "vm", Snap: tag}})
		both("vm", 1)
	})
}
