package archive_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
)

// The second backup deletes the first one's snapshot, which has all data of the older copy.
func TestH7H8BackupsAroundAForce(t *testing.T) {
	dir := t.TempDir()
	world.Run(t, world.Pair(), func(t *testing.T, w *world.World) {
		s := newSite(t, w, dir)
		s.node = 2
		s.create("vm", "before")
		s.run("vm")
		plan := w.ForceOlderCopy(func() {
			s.write("vm", 0, "lost")
			s.run("vm")
			w.Until(time.Minute, "the first snapshot is collected", func() bool { return len(w.Map().Deleted()) == 0 })
		})
		s.reads("vm", "before")
		i := slices.IndexFunc(plan.Losses, func(l manage.Loss) bool { return l.VDI == "vm" })
		if i < 0 || plan.Losses[i].Gone > 0 || plan.Losses[i].Backup.IsZero() || plan.Losses[i].Snapshot != "" {
			t.Fatalf("the preview: %+v", plan.Losses)
		}
		altered := s.m().Snapshots("vm")[0].Tag
		w.Snapshot("vm", "after")
		if _, err := backup.Open(w.Ctx, w.Machine(2).Gateway(), "vm", "after", altered); !errors.Is(err, backup.ErrAlteredBase) {
			t.Errorf("a file with the changes since the altered snapshot: %v", err)
		}
		for _, full := range []bool{true, false} {
			s.write("vm", 4<<20, "later")
			if done := s.run("vm"); done.Full != full || done.Points != 2 {
				t.Errorf("%+v, want full: %v, beside the backup that is kept", done, full)
			}
			s.restores("vm", "before")
		}
		s.warned("may hold data that the cluster has lost")
		s.restore("vm", plan.Losses[i].Backup, "found")
		s.reads("found", "lost")
	})
}

// The cluster that keeps the backups is forced, and loses the newest one.
func TestH8ForceOfTheTargetCluster(t *testing.T) {
	world.Run(t, world.Pair(), func(t *testing.T, w *world.World) {
		first := world.New(t, world.Options{Nodes: 1, Groups: 2})
		defer first.End()
		first.Found()
		a, b := newSite(t, first, ""), newSite(t, w, "")
		b.node, a.rule = 2, "10 hourly"
		a.create("vm", "old")
		a.runTo(b.asTarget(a), "vm")
		w.ForceOlderCopy(func() {
			a.write("vm", 0, "new")
			a.runTo(b.asTarget(a), "vm")
		})
		b.m()
		_, err := archive.Restore(first.Ctx, b.asTarget(a), a.target(), "vm", newest, "back")
		if err == nil || !strings.Contains(err.Error(), "forced recovery") {
			t.Errorf("the restore of the changed backup: %v", err)
		}
		a.write("vm", 4<<20, "more")
		a.runTo(b.asTarget(a), "vm")
		b.reads("vm", "new")
	})
}
