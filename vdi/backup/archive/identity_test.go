package archive_test

import (
	"context"
	"maps"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
)

// TestOneMoment: writes between the backups of two VDIs are in neither. The snapshots still have
// different origins, although VDIs that are frozen together share their generation.
func TestOneMoment(t *testing.T) {
	sites(t, 0, func(s, _ *site) {
		s.create("log", "1")
		s.create("tables", "1")
		s.run("log", "tables")
		d := s.open()
		defer d.Close()
		err := s.newRun(d).Disks(s.w.Ctx, []string{"log", "missing", "tables"}, func(name string, save func() (*archive.Done, error)) {
			if _, err := save(); (err != nil) != (name == "missing") {
				s.Errorf("%s: %v", name, err)
			}
			s.write("log", 0, "2")
			s.write("tables", 0, "2")
		})
		if err != nil {
			s.Fatal(err)
		}
		s.restores("log", "1")
		s.restores("tables", "1")
		if a, b := s.folders("log")[0].Points[0].Head, s.folders("tables")[0].Points[0].Head; a.Origin == b.Origin || !a.Taken.Equal(b.Taken) {
			s.Errorf("%+v and %+v", a, b)
		}
	})
}

// TestOneRefusedSnapshot: the other VDIs are still of one moment, and no snapshot is left over.
func TestOneRefusedSnapshot(t *testing.T) {
	sites(t, 0, func(s, _ *site) {
		names := []string{"a", "b", "c"}
		for _, name := range names {
			s.create(name, name)
		}
		d := s.open()
		defer d.Close()
		r := s.newRun(d)
		r.Propose = func(ctx context.Context, cmd *state.Command) (state.Result, error) {
			if s.m().Working("b") != nil {
				s.remove("b")
			}
			return s.propose(ctx, cmd)
		}
		r.Disks(s.w.Ctx, names, func(name string, save func() (*archive.Done, error)) {
			if _, err := save(); (err != nil) != (name == "b") {
				s.Errorf("%s: %v", name, err)
			}
		})
		a, c := s.m().Snapshots("a"), s.m().Snapshots("c")
		if len(a) != 1 || len(c) != 1 || !a[0].Frozen.Equal(c[0].Frozen) {
			s.Errorf("snapshots %+v and %+v", a, c)
		}
		if b := s.folders("b"); len(b) != 1 || len(b[0].Points) != 0 {
			s.Errorf("an alarm cannot see that b has no backup: %+v", b)
		}
	})
}

// TestBackupsFollowTheirVDI through renames, rollbacks and lost snapshots, and never pass to a
// namesake.
func TestBackupsFollowTheirVDI(t *testing.T) {
	sites(t, 0, func(s, _ *site) {
		s.create("vm", "good")
		s.w.Snapshot("vm", "good")
		s.write("vm", 0, "first")
		s.run("vm")
		s.rename("vm", "www")
		s.create("vm", "second")
		if done := s.run("www", "vm"); done.Full || done.Points != 1 {
			s.Errorf("after a rename: %+v", done)
		}
		s.restores("www/", "first")
		s.restores("vm/", "second")

		s.do(state.Command{Rollback: &state.Rollback{Name: "www", Snap: "good"}})
		s.dropSnapshots("www")
		s.run("www")
		s.restores("www/", "good")

		s.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: "vm"}})
		s.create("vm", "third")
		s.run("vm")
		s.run("vm")
		s.warned("another VDI")
		s.restores("vm", "third")
		s.restores("vm/", "second")
		if all := s.folders(""); len(all) != 3 || len(archive.Current(all)) != 2 {
			s.Errorf("%d folders, %d current", len(all), len(archive.Current(all)))
		}
	})
}

// TestRestoredBesideItsOriginal: it has the original's snapshot, and must not get its backups.
func TestRestoredBesideItsOriginal(t *testing.T) {
	sites(t, 0, func(s, _ *site) {
		s.create("vm", "original")
		s.run("vm")
		s.rename("vm", "broken")
		s.restore("vm", newest, "vm")
		s.write("vm", 0, "repaired")
		s.run("vm")
		s.run("broken", "vm")
		s.restores("broken", "original")
		s.restores("vm", "repaired")
	})
}

func TestTwoClustersInOneDirectory(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		a.create("vm", "of a")
		b.create("vm", "of b")
		for range 2 {
			a.run("vm")
			b.run("vm")
		}
		a.restores("vm", "of a")
		b.restores("vm", "of b")

		// A restored VDI continues the backups, and the last one of its old cluster stays.
		a.create("db", "before")
		a.run("db")
		last := a.folders("db")[0].Points[0].Head.Taken
		b.restore("db", newest, "db")
		b.write("db", 0, "after")
		if done := b.run("db"); done.Full || done.Points != 2 {
			b.Errorf("after a restore in another cluster: %+v", done)
		}
		a.restore("db", last, "old")
		a.reads("old", "before")
		a.run("db")
		b.run("db")
		a.restores("db/", "before")
		b.restores("db.2/", "after")
	})
}

// dated gives backups the times of a wrong clock.
func dated(d *archive.Dir, taken time.Time) archive.Target {
	return failing{d, func(h *backup.Head) error { h.Taken = taken; return nil }}
}

func TestWrongClock(t *testing.T) {
	sites(t, 0, func(s, _ *site) {
		s.create("vm", "future")
		d := s.open()
		defer d.Close()
		future := time.Now().AddDate(1, 0, 0)
		s.runTo(dated(d, future), "vm")
		s.write("vm", 0, "now")
		s.runTo(d, "vm")
		s.restores("vm", "now")
		s.write("vm", 0, "past")
		s.runTo(dated(d, time.Now().AddDate(-1, 0, 0)), "vm")
		s.restores("vm", "past")
		s.restore("vm", future, "named")
		s.reads("named", "future")
	})
}

// TestArchiveOfLevelTwo starts from files that release 847ce16 wrote: a full backup with a MiB of
// "1", and an incremental one with 4 KiB of "2" at 4 MiB.
func TestArchiveOfLevelTwo(t *testing.T) {
	sites(t, 0, func(s, _ *site) {
		if err := os.CopyFS(s.dir, os.DirFS("testdata/847ce16")); err != nil {
			s.Fatal(err)
		}
		ones, twos := strings.Repeat("1", 16), strings.Repeat("2", 16)
		s.restore("vm", s.folders("vm")[0].Points[0].Head.Taken, "first")
		s.restore("vm", newest, "vm")
		if s.read("first", 0) != ones || s.read("first", 4<<20) != "" || s.read("vm", 1<<20-16) != ones || s.read("vm", 4<<20) != twos {
			s.Error("the old backups restore to other bytes")
		}
		s.write("vm", 0, "new")
		if done := s.run("vm"); done.Full || len(s.folders("")) != 1 {
			s.Errorf("the run does not continue the old archive: %+v", done)
		}
		s.restore("vm", newest, "again") // the old backups lie in this world's future
		if s.read("again", 0) != "new" || s.read("again", 4<<20) != twos {
			s.Error("a new backup on top of old ones restores to other bytes")
		}
	})
}

// TestBackupsWithoutIdentity, as 847ce16 wrote them, are found by their snapshot. The last backup
// of a namesake in the same folder stays.
func TestBackupsWithoutIdentity(t *testing.T) {
	sites(t, 0, func(s, _ *site) {
		d := s.open()
		defer d.Close()
		old := struct{ archive.Target }{failing{d, func(h *backup.Head) error { h.VDI, h.Sequence = "", 0; return nil }}}
		s.rule = "9 daily"
		s.create("vm", "deleted")
		s.runTo(old, "vm")
		s.remove("vm")
		s.create("vm", "namesake")
		s.runTo(old, "vm")
		s.rename("vm", "www")
		s.rule = "1 daily"
		if done := s.runTo(d, "www"); done.Full || done.Points != 2 {
			s.Errorf("%+v", done)
		}
		s.restore("vm", s.folders("www")[0].Points[0].Head.Taken, "back")
		s.reads("back", "deleted")
	})
}

func TestRestoreKeepsSettings(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		a.do(state.Command{CreateVDI: &state.CreateVDI{Name: "vm", Size: 1 << 20, Shared: true}})
		settings := map[string]string{"iops": "500", "snapshots": "24 hourly"}
		large := strings.Repeat("x", state.AttributesMax-100)
		a.do(state.Command{SetVDI: &state.SetVDI{Name: "vm", Settings: settings, Attributes: []state.Attribute{{Key: []byte("owner"), Value: []byte(large)}}}})
		same := func(name string) bool {
			v := b.m().Working(name)
			owner, _ := v.Attribute([]byte("owner"))
			return v.Shared && maps.Equal(v.Settings, settings) && string(owner) == large
		}
		a.run("vm")
		if b.restore("vm", newest, "restored"); !same("restored") {
			b.Error("a restore lost settings")
		}
		for _, word := range []string{"1", "2", "3"} {
			a.write("vm", 0, word)
			a.runTo(b.asTarget(a), "vm")
			b.reads("vm", word)
		}
		if !same("vm") {
			b.Error("a copy lost settings")
		}
		a.do(state.Command{SetVDI: &state.SetVDI{Name: "vm", Remove: [][]byte{[]byte("owner")}}})
		a.runTo(b.asTarget(a), "vm")
		if owner, _ := b.m().Working("vm").Attribute([]byte("owner")); len(owner) > 0 {
			b.Error("a copy keeps a deleted attribute")
		}
	})
}

// TestSnapshotOfDeletedVDI: it goes with the next run, and a user's snapshot stays.
func TestSnapshotOfDeletedVDI(t *testing.T) {
	sites(t, 0, func(s, _ *site) {
		s.w.NoTrash()
		s.create("vm", "1")
		s.w.Snapshot("vm", "mine")
		s.run("vm")
		s.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: "vm"}})
		s.run()
		if left := s.m().Snapshots("vm"); len(left) != 1 || left[0].Tag != "mine" {
			s.Errorf("left: %+v", left)
		}
	})
}

// TestTrash: runs put nothing into it, and a VDI that comes back continues its backups.
func TestTrash(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		a.create("vm", "1")
		for range 2 {
			a.run("vm")
			a.runTo(b.asTarget(a), "vm")
		}
		if items := append(a.m().Trash(), b.m().Trash()...); len(items) > 0 {
			a.Errorf("in the trash: %+v", items)
		}
		a.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: "vm"}})
		a.run()
		a.do(state.Command{Undelete: &state.Undelete{Name: "vm"}})
		if done := a.run("vm"); done.Full || len(a.folders("")) != 1 {
			a.Errorf("after the VDI came back: %+v", done)
		}
		a.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: "vm", Purge: true}})
		if a.run(); len(a.m().Snapshots("vm")) != 1 {
			a.Error("only the other archive's snapshot should be left")
		}
	})
}

// TestRescuedCluster: its VDIs continue their backups and their copies, under new origins.
func TestRescuedCluster(t *testing.T) {
	dir := t.TempDir()
	world.Run(t, world.Options{Nodes: 3, Groups: 2, MinCopies: 1}, func(t *testing.T, w *world.World) {
		other := world.New(t, world.Options{Nodes: 1, Groups: 2})
		defer other.End()
		other.Found()
		a, b := newSite(t, w, dir), newSite(t, other, dir)
		a.create("vm", "before")
		a.run("vm")
		a.runTo(b.asTarget(a), "vm")
		was := a.m().Cluster
		w.Kill(world.Kill, w.Others(w.Machine(0))...)
		w.Until(5*time.Minute, "the cluster is rescued", func() bool {
			_, err := w.Machine(0).Rescue()
			return err == nil
		})
		a.write("vm", 0, "after")
		for _, done := range []*archive.Done{a.run("vm"), a.runTo(b.asTarget(a), "vm")} {
			if done.Full || done.Points != 1 {
				a.Errorf("%+v", done)
			}
		}
		b.reads("vm", "after")
		b.restores("vm/", "after")
		if origin := a.folders("vm")[0].Points[0].Head.Origin; strings.HasPrefix(origin, was+"/") {
			a.Errorf("the old history could give out the origin %s, too", origin)
		}
	})
}

// The command line fails by what Omitted is told.
func TestRestoreReportsRefusedSettings(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		a.create("vm", "1")
		a.do(state.Command{SetVDI: &state.SetVDI{Name: "vm", Settings: map[string]string{"iops": "500"}}})
		a.run("vm")
		var omitted []string
		to := b.target()
		to.Omitted = func(text string) { omitted = append(omitted, text) }
		propose := to.Propose
		to.Propose = func(ctx context.Context, cmd *state.Command) (state.Result, error) {
			if cmd.SetVDI != nil && len(cmd.SetVDI.Settings) > 0 {
				return state.Result{Code: state.Invalid, Error: "no such setting"}, nil
			}
			return propose(ctx, cmd)
		}
		if _, err := archive.Restore(b.w.Ctx, a.source(), to, "vm", newest, "vm"); err != nil || len(omitted) != 1 {
			b.Errorf("%v; omitted: %q", err, omitted)
		}
		b.reads("vm", "1")
	})
}
