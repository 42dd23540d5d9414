package replica_test

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// disks are a machine's disk that the object is on, and its other one.
func (r *one) disks(m *world.Machine) (has, other *objstore.Store) {
	list := m.Node().Stores()
	if slices.Contains(m.Node().Engine().GroupsOn(list[0]), r.id) {
		return list[0], list[1]
	}
	return list[1], list[0]
}

// dir is the disk that the object is on, as its name begins.
func (r *one) dir(m *world.Machine) string {
	r.checkpoint(m)
	return "/" + strings.Split(r.file(m), "/")[1] + "/"
}

// fails is a disk that does nothing any more, but for what the node itself keeps there.
func fails(dir string) func(op, name string) error {
	return func(op, name string) error {
		if strings.HasPrefix(name, dir) && !strings.Contains(name, "/epoch") {
			return syscall.EIO
		}
		return nil
	}
}

// terms are those of all groups.
func terms(w *world.World) map[state.GroupID]uint64 {
	m := map[state.GroupID]uint64{}
	for _, g := range w.Map().Groups {
		m[g.ID] = g.Term
	}
	return m
}

// While one writes, every node gets a second disk and gives its first back: groups move there. No
// write fails, no set changes, and all replicas are equal.
func TestRule21GroupsMoveBetweenDisksUnderWrites(t *testing.T) {
	world.Run(t, world.Options{}, func(t *testing.T, w *world.World) {
		w.Create("d", 16<<20)
		d, want := w.Program("guest").Disk("d"), make([]byte, 16<<20)
		d.Exercise(want, 10, 1)
		w.Until(time.Minute, "the preferred primaries", func() bool {
			return !slices.ContainsFunc(w.Map().Groups, func(g *state.Group) bool { return g.Primary.Node != g.Target[0] })
		})
		before := terms(w)
		var stop atomic.Bool
		var wg sync.WaitGroup
		wg.Go(func() {
			for seed := uint64(2); !stop.Load(); seed++ {
				d.Exercise(want, 5, seed)
				time.Sleep(10 * time.Millisecond)
			}
		})
		for _, m := range w.Machines() {
			n := m.Node()
			share := func(dir string, ok func(groups int) bool) {
				t.Helper()
				w.Until(time.Minute, dir+" of "+m.Host, func() bool {
					groups := 0
					for _, d := range n.Disks() {
						if d.Dir == dir {
							groups = d.Groups
						}
					}
					return ok(groups)
				})
			}
			some := func(groups int) bool { return groups > 0 }
			if err := m.FS().Mkdir("/second"); err != nil {
				t.Fatal(err)
			}
			if _, err := n.AddDisk(w.Ctx, "/second"); err != nil {
				t.Fatal(err)
			}
			share("/second", some)
			if err := n.RemoveDisk("/disk0"); err != nil {
				t.Fatal(err)
			}
			share("/second", func(groups int) bool { return groups == len(before) && len(n.Disks()) == 1 })
		}
		stop.Store(true)
		wg.Wait()
		for id, term := range terms(w) {
			if term != before[id] {
				t.Errorf("group %d: its set changed: term %d, was %d", id, term, before[id])
			}
		}
		d.Holds(want, 0, "afterwards")
		w.Whole()
	})
}

// A disk that fails costs its own groups only: they go to the node's other disk, from the other
// replicas, and nobody notices but them.
func TestFailureDiskCostsOnlyItsGroups(t *testing.T) {
	world.Run(t, world.Options{Disks: 2}, func(t *testing.T, w *world.World) {
		w.Create("d", 16<<20)
		d, want := w.Program("guest").Disk("d"), make([]byte, 16<<20)
		d.Exercise(want, 20, 1)
		w.Until(time.Minute, "the preferred primaries", func() bool {
			return !slices.ContainsFunc(w.Map().Groups, func(g *state.Group) bool { return g.Primary.Node != g.Target[0] })
		})
		m := w.Machine(1)
		before, list := terms(w), m.Node().Stores()
		stay, go_ := m.Node().Engine().GroupsOn(list[0]), m.Node().Engine().GroupsOn(list[1])
		if len(stay) == 0 || len(go_) == 0 {
			t.Fatalf("%d and %d groups", len(stay), len(go_))
		}
		m.Disturb(fails("/disk1/"))
		d.Exercise(want, 20, 2)
		w.Until(time.Minute, "all groups are on the healthy disk", func() bool {
			return w.WholeNow() && len(m.Node().Engine().GroupsOn(list[0])) == len(before)
		})
		after := terms(w)
		for _, id := range stay {
			if after[id] != before[id] {
				t.Errorf("group %d on the healthy disk: term %d, was %d", id, after[id], before[id])
			}
		}
		for _, id := range go_ {
			if after[id] == before[id] {
				t.Errorf("group %d: its set never changed", id)
			}
		}
		d.Holds(want, 0, "afterwards")
		w.Whole()
	})
}

// A copy that was lost with its disk while its node was down is not served by that node: whoever
// else has the group is waited for, or an administrator has it go on with an older copy.
func TestInvariant3LostCopyIsNotServedAlone(t *testing.T) {
	withOne(t, world.Options{Nodes: 5, Copies: 2, MinCopies: 1, Disks: 2}, func(t *testing.T, r *one) {
		if err := r.disk.Flush(); err != nil {
			t.Fatal(err)
		}
		r.Propose(&state.Command{Set: &state.Set{Key: "resume-wait", Value: "1s"}})
		a, b, is := r.primary, r.others[0], r.primary.Node().Self()
		dirs := map[*world.Machine]string{a: r.dir(a), b: r.dir(b)}
		r.guest.Kill()
		r.Kill(world.Kill, a, b)
		time.Sleep(5 * time.Second)
		// it was taken out before the other was known to be gone
		if !slices.Contains(r.group().InSync, is) {
			a, b = b, a
		}
		for at := range int64(20) {
			flip(r.World, a, dirs[a]+"catalog", at*50)
		}
		a.Start()
		r.come()
		read := make(chan byte, 1)
		go func() {
			got := make([]byte, objstore.BlockSize)
			if _, err := r.disk.ReadAt(got, r.off(0)); err != nil {
				t.Errorf("read: %v", err)
			}
			read <- got[0]
		}()
		select {
		case x := <-read:
			t.Fatalf("it was read as %d while only a node that lost it was up: %+v", x, r.group())
		case <-time.After(20 * time.Second):
		}
		b.Start()
		r.Until(20*time.Second, "the other is back", func() bool { return r.Map().InService(b.Node().Self()) })
		time.Sleep(5 * time.Second)
		if g := r.group(); g.Lost() {
			r.Propose(&state.Command{Force: &state.Force{Groups: []state.GroupTerm{{Group: g.ID, Term: g.Term}}}})
		}
		if x := <-read; x != 1 {
			t.Errorf("reads %d", x)
		}
	})
}

// move moves the object to a machine's other disk, however long it takes.
func (r *one) move(m *world.Machine, to *objstore.Store) {
	r.T.Helper()
	r.Until(time.Minute, "the group moves", func() bool {
		err := m.Node().Engine().Move(r.Ctx, r.id, to, func() {})
		if err != nil && !errors.Is(err, replica.ErrBusy) {
			r.T.Fatal(err)
		}
		return err == nil
	})
}

// A flush that began on the disk that a group is just leaving is answered also when that disk
// fails: the other has it all.
func TestFailure25FlushWhileItsDiskFailsBehindAMove(t *testing.T) {
	scrubbedWith(t, world.Options{Disks: 2}, func(t *testing.T, r *one, want []byte) {
		from, to := r.disks(r.primary)
		dir := r.dir(r.primary)
		r.put(want)
		begun, fail := make(chan struct{}), make(chan struct{})
		var first atomic.Bool
		r.primary.Disturb(func(op, name string) error {
			if op != "sync" && op != "syncfs" || !strings.HasPrefix(filepath.Clean(name)+"/", dir) {
				return nil
			}
			if !first.Swap(true) {
				close(begun)
			}
			<-fail
			return syscall.EIO
		})
		flushed := make(chan error, 1)
		go func() { flushed <- r.disk.Flush() }()
		if !answered(begun, 10*time.Second) {
			t.Fatal("the disk is not asked")
		}
		moved := make(chan struct{})
		go func() {
			r.primary.Node().Engine().Move(r.Ctx, r.id, to, func() {})
			close(moved)
		}()
		r.Until(10*time.Second, "the group goes on there", func() bool { return slices.Contains(r.primary.Node().Engine().GroupsOn(to), r.id) })
		close(fail)
		<-moved
		select {
		case err := <-flushed:
			if err != nil {
				t.Error(err)
			}
		case <-time.After(30 * time.Second):
			t.Error("the flush is not answered")
		}
		if from.Err() == nil || to.Err() != nil {
			t.Errorf("%v %v", from.Err(), to.Err())
		}
	})
}

// What of a replica's disk cannot be read when its groups leave it is good on the other all the
// same, and soon: nobody reads it there, and no scrub runs.
func TestFailure24BadBlocksAreHealedAsTheirGroupMoves(t *testing.T) {
	for _, sealed := range []bool{false, true} {
		t.Run(fmt.Sprint("while entries are held up: ", sealed), func(t *testing.T) {
			scrubbedWith(t, world.Options{Disks: 2}, func(t *testing.T, r *one, want []byte) {
				n := r.others[0]
				from, to := r.disks(n)
				var failed, checkpointing atomic.Bool // a checkpoint reads tables, too
				var writes atomic.Int32
				n.Disturb(func(op, name string) error {
					if op != "read" || !strings.Contains(name, "/obj/") || checkpointing.Load() {
						return nil
					}
					if !sealed || n.Node().Engine().Sealed(r.id) {
						failed.Store(true)
						return syscall.EIO
					}
					// one while most is copied, one with the rest: so something is left to copy
					// (each is written in place, so the read that it interrupts is repeated)
					if n := writes.Add(1); n == 1 || n == 3 {
						if _, err := r.disk.WriteAt(bytes.Repeat([]byte{byte(n+1) / 2}, 512), r.off(0)+512); err != nil {
							t.Error(err)
						}
						checkpointing.Store(true)
						if err := from.Checkpoint(); err != nil {
							t.Error(err)
						}
						checkpointing.Store(false)
					}
					return nil
				})
				r.move(n, to)
				n.Disturb(nil)
				if !failed.Load() {
					t.Error("nothing failed")
				}
				r.Until(10*time.Second, "no block is bad there", func() bool {
					u, err := to.Group(objstore.GroupID(r.id)).Unit(r.key())
					if err != nil {
						t.Fatal(err)
					}
					return !hasBad(u)
				})
				if sealed {
					copy(want[512:1024], bytes.Repeat([]byte{2}, 512))
				}
				if got := make([]byte, len(want)); true {
					if _, err := r.disk.ReadAt(got, r.off(0)); err != nil || !bytes.Equal(got, want) {
						t.Errorf("read: %v", err)
					}
				}
				r.Whole()
			})
		})
	}
}

func hasBad(u *objstore.Unit) bool {
	for _, v := range u.Versions {
		if slices.ContainsFunc(v.Blocks, func(b objstore.UnitBlock) bool { return b.State == objstore.Bad }) {
			return true
		}
	}
	return false
}
