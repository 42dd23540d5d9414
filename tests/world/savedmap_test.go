package world_test

import (
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

func TestEveryDriveKeepsTheMapWithoutSecrets(t *testing.T) {
	world.Run(t, world.Options{Disks: 2, Secure: true}, func(t *testing.T, w *world.World) {
		w.Create("vm", 8<<20)
		w.Program("guest").Disk("vm")
		w.Pass(1100 * time.Millisecond)
		now := w.Map()
		if now.Trust == nil || len(now.Sessions) == 0 || len(now.Access.Users) == 0 {
			t.Fatal("the cluster has nothing to leave out")
		}
		w.Kill(world.Power)
		for _, m := range w.Machines() {
			for _, dir := range m.Dirs() {
				saved, at, err := nodedir.ReadSavedMap(dir, m.FS())
				if err != nil {
					t.Fatalf("%s%s: %v", m.Host, dir, err)
				}
				if saved.Index != now.Index || saved.Working("vm") == nil || time.Since(at) > time.Minute {
					t.Errorf("%s%s has map %d of %v, the cluster had %d", m.Host, dir, saved.Index, at, now.Index)
				}
				if saved.Trust != nil || len(saved.Sessions) > 0 || len(saved.Access.Users) > 0 {
					t.Errorf("%s%s has keys, sessions or users", m.Host, dir)
				}
			}
		}
	})
}
