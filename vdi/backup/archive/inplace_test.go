package archive_test

import (
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
)

func TestRestoreInPlacePrefersTheOwnBackupToANamesakes(t *testing.T) {
	world.Run(t, world.Options{Nodes: 1, Groups: 2}, func(t *testing.T, w *world.World) {
		s := newSite(t, w, t.TempDir())
		s.create("vm", "old")
		s.run("vm")
		s.rename("vm", "aside")
		s.create("vm", "new")
		time.Sleep(2 * time.Second)
		s.run("vm")
		for name, want := range map[string]string{"aside": "old", "vm": "new"} {
			s.write(name, 0, "bad")
			plan, err := archive.PlanInPlace(w.Ctx, s.source(), s.target(), []string{name}, newest)
			if err == nil {
				err = plan.Restore(w.Ctx)
			}
			if err != nil || len(plan.Strangers) > 0 {
				t.Fatalf("%s: %v, %+v", name, err, plan)
			}
			s.reads(name, want)
		}
	})
}
