package replica_test

import (
	"errors"
	"io/fs"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// withLostSet has a set of two wait for its members, which are stopped. The only disk of others[0]
// has lost writes with its power, and is missing.
func withLostSet(t *testing.T, f func(t *testing.T, r *one)) {
	withOne(t, world.Options{Nodes: 5, Copies: 2, MinCopies: 2, Disks: 2}, func(t *testing.T, r *one) {
		late := r.others[0]
		dirs := late.Dirs()
		if err := late.Admin().RemoveDisk(r.Ctx, dirs[0]); err != nil {
			t.Fatal(err)
		}
		r.Until(time.Minute, "one disk is left", func() bool { return len(late.Node().Stores()) == 1 })
		if err := r.disk.Flush(); err != nil {
			t.Fatal(err)
		}
		for block := range int64(20) {
			r.write(block, 2)
		}
		r.primary.Kill()
		late.CutPower()
		r.Until(time.Minute, "the set is lost", func() bool { return r.group().Primary.Node == state.NoNode })
		late.Disturb(unmounted(dirs[1]))
		f(t, r)
	})
}

// withSkippedMember has that set resume. The disk is mounted again after the takeover.
func withSkippedMember(t *testing.T, f func(t *testing.T, r *one)) {
	withLostSet(t, func(t *testing.T, r *one) {
		late := r.others[0]
		r.start(r.primary, late)
		r.Until(time.Minute, "the group goes on", func() bool { return r.group().RecoveredAt > 0 })
		r.Pass(time.Second)
		r.when(lose(wire.KindActivate)) // the primary does not learn of it yet
		late.Disturb(nil)
		r.Until(time.Minute, "the disk is back", func() bool { return len(late.Node().Stores()) == 1 })
		f(t, r)
	})
}

func TestR17SkippedMemberTakesOver(t *testing.T) {
	withSkippedMember(t, func(t *testing.T, r *one) {
		r.primary.Kill()
		r.when(nil)
		r.Pass(5 * time.Second)
		r.start(r.primary)
		r.write(20, 3)
		if err := r.disk.Flush(); err != nil {
			t.Fatal(err)
		}
		for block := range int64(20) {
			if x := r.read(block); x != 2 {
				t.Fatalf("flushed block %d reads %d", block, x)
			}
		}
	})
}

func TestR10WritesGoOnWhenASkippedMemberHasItsDiskAgain(t *testing.T) {
	withSkippedMember(t, func(t *testing.T, r *one) {
		r.when(nil)
		if !answered(r.writing(20, 3), time.Minute) {
			t.Fatalf("a write waits though all is back: %+v", r.group())
		}
		r.Whole()
	})
}

// A primary reports that no member has a copy, and its drive returns before the report is agreed.
// The takeover with that drive has skipped the other member by then, and must still end.
func TestR10LateReportOfNoCopyMeetsASkippedMember(t *testing.T) {
	withLostSet(t, func(t *testing.T, r *one) {
		var equal atomic.Bool
		r.when(func(m *world.Message) world.Fate {
			if cmd := proposed(m); cmd != nil && cmd.Recovered != nil && m.From == r.primary.Host {
				equal.Store(true)
				return world.Fate(2 * time.Second)
			}
			return world.Arrives
		})
		r.start(r.primary, r.others[0])
		r.Until(time.Minute, "the takeover has skipped the member", func() bool { return equal.Load() && r.group().Resumes > 0 })
		r.Pass(500 * time.Millisecond)
		g := r.group()
		if g.Primary.Node != r.primary.Node().Self().Node || g.RecoveredAt == g.Resumes {
			t.Fatalf("the takeover is not under way: %+v", g)
		}
		r.Propose(&state.Command{Sync: &state.SyncChange{By: g.Primary,
			Changes: []state.SetChange{{Group: g.ID, Term: g.Term, To: state.NoNode, NoCopy: true}}}})
		r.Pass(5 * time.Second)
		r.others[0].Disturb(nil)
		if !answered(r.writing(20, 3), time.Minute) {
			t.Fatalf("a write waits though all is back: %+v", r.group())
		}
		r.Whole()
	})
}

// A node starts with none of its disks, and becomes the primary of what only they have.
func TestPrimaryWithoutDisksTakesThemBack(t *testing.T) {
	world.Run(t, world.Options{Copies: 1, Disks: 3, Groups: 64}, func(t *testing.T, w *world.World) {
		m := w.Machine(1)
		dirs := m.Dirs()
		if err := m.Admin().RemoveDisk(w.Ctx, dirs[0]); err != nil {
			t.Fatal(err)
		}
		w.Until(time.Minute, "two disks are left", func() bool { return len(m.Node().Stores()) == 2 })
		w.Create("d", 1<<30)
		d := w.Program("guest").Disk("d")
		for off := int64(0); off < d.Size(); off += 4 << 20 {
			if _, err := d.WriteAt(fill(1), off); err != nil {
				t.Fatal(err)
			}
		}
		if err := errors.Join(d.Flush(), m.Stop()); err != nil {
			t.Fatal(err)
		}
		m.Disturb(unmounted(dirs[1:]...))
		m.Start()
		w.Pass(10 * time.Second)
		m.Disturb(nil)
		w.Pass(30 * time.Second)
		w.Whole()
		for off := int64(0); off < d.Size(); off += 4 << 20 {
			d.Holds(fill(1), off, "after the disks' return")
		}
	})
}

// A node starts without its only drive, and becomes the primary of groups that the power cut has
// left no trace of. The drive's return must start their takeovers too.
func TestPrimaryWithoutDisksLeadsGroupsThatAreOnNone(t *testing.T) {
	world.Run(t, world.Options{Disks: 2, LoseUnsynced: true}, func(t *testing.T, w *world.World) {
		m := w.Machine(1)
		dirs := m.Dirs()
		if err := m.Admin().RemoveDisk(w.Ctx, dirs[0]); err != nil {
			t.Fatal(err)
		}
		w.Until(time.Minute, "one disk is left", func() bool { return len(m.Node().Stores()) == 1 })
		w.Propose(&state.Command{CreateVDI: &state.CreateVDI{Name: "single", Size: 1 << 30, Copies: 1}})
		m.CutPower()
		m.Disturb(unmounted(dirs[1]))
		m.Start()
		w.Pass(10 * time.Second)
		m.Disturb(nil)
		w.Whole()
	})
}

// unmounted is a machine on which nothing is found in some directories.
func unmounted(dirs ...string) func(op, name string) error {
	return func(_, name string) error {
		for _, dir := range dirs {
			if strings.HasPrefix(name+"/", dir+"/") {
				return fs.ErrNotExist
			}
		}
		return nil
	}
}
