package archive_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
)

// TestSnapshotThatNeverReads, as one with a bad block: it does not stop later backups, and failing
// runs leave no growing number of snapshots.
func TestSnapshotThatNeverReads(t *testing.T) {
	sites(t, 0, func(s, _ *site) {
		s.create("vm", "bad")
		d := s.open()
		defer d.Close()
		to := failing{d, func(h *backup.Head) error {
			if s.read("vm:"+h.Tag, 0) == "bad" {
				return syscall.EIO
			}
			return nil
		}}
		for range 3 {
			if _, err := s.tryTo(to, "vm"); !errors.Is(err, syscall.EIO) || len(s.m().Snapshots("vm")) != 1 {
				s.Errorf("%v, %d snapshots", err, len(s.m().Snapshots("vm")))
			}
		}
		s.write("vm", 0, "overwritten")
		s.runTo(to, "vm")
		s.warned("abandoning")
		s.restores("vm", "overwritten")
	})
}

// noNotes is a directory that takes backups, but no catalog.
type noNotes struct{ *archive.Dir }

func (noNotes) WriteNote(context.Context, string, []byte) error { return syscall.EIO }

func TestRunWithoutCatalogBacksUpAndFails(t *testing.T) {
	sites(t, 0, func(s, _ *site) {
		s.create("vm", "data")
		d := s.open()
		defer d.Close()
		done, err := s.newRun(noNotes{d}).Disk(s.w.Ctx, "vm")
		if done == nil || !errors.Is(err, archive.ErrCatalog) || !errors.Is(err, syscall.EIO) {
			s.Errorf("%+v, %v", done, err)
		}
		s.restores("vm", "data")
	})
}

// TestFullDirectory: a shorter rule makes room, although no backup fits before it is applied.
func TestFullDirectory(t *testing.T) {
	sites(t, 0, func(s, _ *site) {
		s.create("vm", "1")
		s.rule = "9 daily"
		d := s.open()
		defer d.Close()
		to := failing{d, func(*backup.Head) error {
			if points, _ := d.Points(s.w.Ctx, "vm"); len(points) == 2 {
				return syscall.ENOSPC
			}
			return nil
		}}
		s.runTo(to, "vm")
		s.runTo(to, "vm")
		s.write("vm", 0, "2")
		if _, err := s.tryTo(to, "vm"); !errors.Is(err, syscall.ENOSPC) {
			s.Fatal(err)
		}
		s.rule = "1 daily"
		s.runTo(to, "vm")
		s.restores("vm", "2")
	})
}

func TestUnreadableNewestBackup(t *testing.T) {
	sites(t, 0, func(s, _ *site) {
		s.rule = "9 daily"
		s.create("vm", "old")
		s.run("vm")
		s.write("vm", 0, "new")
		s.run("vm")
		points := s.folders("vm")[0].Points
		os.Truncate(points[1].File, 0)
		older := points[0].Head.Taken.UTC().Format(archive.Stamp)
		for _, at := range []time.Time{newest, points[1].Head.Taken} {
			err := s.tryRestore("vm", at, "back")
			if lost, ok := errors.AsType[*archive.LostError](err); !ok || lost.Older.UTC().Format(archive.Stamp) != older || s.m().Working("back") != nil {
				s.Errorf("at %s: %v", at, err)
			}
		}
		s.restore("vm", points[0].Head.Taken.Truncate(time.Second), "back")
		s.reads("back", "old")
		s.warned(points[1].File)
		s.run("vm")
		s.restores("vm", "new")
	})
}

// TestDamagedBase: an alarm sees it, and the next run does not build on it.
func TestDamagedBase(t *testing.T) {
	sites(t, 0, func(s, _ *site) {
		s.rule = "9 daily"
		s.create("vm", "1")
		s.run("vm")
		s.run("vm")
		f := s.folders("vm")[0]
		f.Verify(s.w.Ctx, func(what string, _, _ uint64) { s.Errorf("%s, which has not changed", what) })
		b, _ := os.ReadFile(f.Points[0].File)
		b[len(b)-70] ^= 1
		os.WriteFile(f.Points[0].File, b, 0o600)
		f = s.folders("vm")[0]
		if err := f.Verify(s.w.Ctx, silent); err != nil || len(f.Points) != 0 || len(f.Broken()) != 2 {
			s.Errorf("%v, %d points, %v", err, len(f.Points), f.Broken())
		}
		s.write("vm", 0, "2")
		if !s.run("vm").Full {
			s.Error("the run built on a damaged file")
		}
		s.restores("vm", "2")
	})
}

// TestEmptyMountPoint: the cluster's snapshots remember the file system that a path was on.
func TestEmptyMountPoint(t *testing.T) {
	sites(t, 0, func(s, _ *site) {
		s.create("vm", "1")
		check := func(path string, warns bool, want error) {
			s.Helper()
			if warning, err := archive.CheckNew(path, s.m()); (warning != "") != warns || err != want {
				s.Errorf("%q, %v", warning, err)
			}
		}
		check(s.dir, false, nil)
		s.run("vm")
		check(s.dir, false, nil)
		tag := s.m().Snapshots("vm")[0].Tag
		os.Remove(s.dir + "/sheep-backup.json")
		check(s.dir, true, nil)

		parts := strings.SplitN(tag, "-", 4) // backup, ID, place, time
		mount := "0000"
		if parts[2][4:] == mount {
			mount = "1111"
		}
		s.w.Snapshot("vm", fmt.Sprintf("backup-%s-%s%s-%s", parts[1], parts[2][:4], mount, parts[3]))
		check(s.dir, false, archive.ErrUnmounted)
	})
}

// TestCopyGoesOn: runs to another cluster succeed after whatever loses no data there.
func TestCopyGoesOn(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		a.create("vm", "good")
		a.w.Snapshot("vm", "good")
		a.write("vm", 4<<20, "rolled back")
		a.runTo(b.asTarget(a), "vm")
		for _, step := range []struct {
			what string
			full bool
			do   func()
		}{
			{"rollback", false, func() { a.do(state.Command{Rollback: &state.Rollback{Name: "vm", Snap: "good"}}) }},
			{"base deleted", true, func() { a.dropSnapshots("vm") }},
			{"copy's snapshot", false, func() { b.w.Snapshot("vm", "theirs") }},
			{"and deleted", false, func() {
				b.w.Snapshot("vm", "brief")
				b.do(state.Command{CloneVDI: &state.CloneVDI{Name: "vm", Snap: "brief", New: "clone"}})
				b.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: "vm", Snap: "brief"}})
			}},
			{"copy's base gone", true, func() { b.dropSnapshots("vm") }},
			{"copy opened", false, func() { b.read("vm", 0) }},
		} {
			step.do()
			a.write("vm", 0, step.what)
			done, err := a.tryTo(b.asTarget(a), "vm")
			if err != nil || done.Full != step.full || done.Points != 1 {
				a.Fatalf("%s: %+v, %v", step.what, done, err)
			}
			snaps := b.m().Snapshots("vm")
			last := snaps[len(snaps)-1]
			if b.read(last.Address(), 0) != step.what || b.read(last.Address(), 4<<20) != "" || b.m().Working("vm").Parent != last.Vid {
				b.Errorf("%s: the copy differs", step.what)
			}
		}
		if snaps := b.m().Snapshots("vm"); len(snaps) != 2 || snaps[0].Tag != "theirs" {
			b.Errorf("%d snapshots are left", len(snaps))
		}
	})
}

func TestCopyFollowsItsVDI(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		to := b.asTarget(a)
		a.create("x", "1")
		a.create("y", "2")
		a.runTo(to, "x", "y")
		a.rename("x", "z")
		a.rename("y", "x")
		a.rename("z", "y")
		if a.runTo(to, "x", "y").Full {
			a.Error("a renamed VDI was sent again")
		}
		b.reads("x", "2")
		b.reads("y", "1")

		a.remove("x")
		a.create("x", "3")
		a.runTo(to, "x")
		b.reads("x", "3")
		b.reads("x.2", "2")

		a.create("own", "of a")
		b.create("own", "of b")
		if _, err := a.tryTo(to, "own"); !strings.Contains(fmt.Sprint(err), "`sheep vdi rename -a far:7000 own own.2`") {
			a.Error(err)
		}
		b.reads("own", "of b")
	})
}

// TestCopyInUse: its clients keep their data, and the backup arrives all the same.
func TestCopyInUse(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		to := b.asTarget(a)
		a.create("vm", "1")
		a.runTo(to, "vm")
		guest := b.w.Program("guest").Disk("vm")
		for _, word := range []string{"2", "3"} {
			a.write("vm", 0, word)
			if _, err := a.tryTo(to, "vm"); err != nil {
				a.Fatal(err)
			}
		}
		snaps := b.m().Snapshots("vm")
		a.warned("in use")
		b.reads(snaps[len(snaps)-1].Address(), "3")
		guest.Holds([]byte("1 "), 0, "during runs")
		guest.Close()
		a.runTo(to, "vm")
		b.reads("vm", "3")

		b.write("vm", 0, "theirs")
		for range 2 {
			_, err := a.tryTo(to, "vm")
			if !errors.Is(err, backup.ErrChanged) || !strings.Contains(err.Error(), "`sheep vdi rollback -a far:7000 vm -s ") {
				a.Error(err)
			}
		}
		b.reads("vm", "theirs")
		b.rename("vm", "kept")
		a.runTo(to, "vm")
		b.reads("vm", "3")
		b.reads("kept", "theirs")
	})
}
