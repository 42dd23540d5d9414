package replica_test

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// copyOn is the group's copy on a machine with two drives.
func (r *one) copyOn(m *world.Machine) *objstore.Group {
	drive, _ := r.disks(m)
	return drive.Group(objstore.GroupID(r.id))
}

func (r *one) objectsOn(m *world.Machine) (list []objstore.ObjectInfo) {
	r.copyOn(m).Objects(0, func(o objstore.ObjectInfo) bool {
		list = append(list, o)
		return true
	})
	return list
}

func (r *one) startAllBut(away *world.Machine) {
	for _, m := range r.Machines() {
		if m != away {
			m.Start()
		}
	}
}

// interruptTakeover cuts the power while only the primary has some writes. They change the first
// block from twin 1 to twin 2. It starts all machines but away, and returns a member that has the
// primary's object, and does not learn that its resync is complete.
func (r *one) interruptTakeover(away *world.Machine) (member *world.Machine) {
	r.T.Helper()
	r.put(twin(1))
	if err := r.disk.Flush(); err != nil {
		r.T.Fatal(err)
	}
	const further = 8
	last := r.copyOn(r.primary).Last().LSN + 1 + further
	r.loseEntriesOf(r.primary)
	go r.disk.WriteAt(twin(2), r.off(0))
	for i := range int64(further) {
		r.writing(2+2*i, 7)
	}
	r.Until(time.Second, "the primary has the writes", func() bool { return r.copyOn(r.primary).Last().LSN == last })
	return r.interruptResync(away)
}

// interruptResync is the part of interruptTakeover from the power cut on.
func (r *one) interruptResync(away *world.Machine) (member *world.Machine) {
	r.T.Helper()
	if drive, _ := r.disks(r.primary); drive.SyncWait() != nil {
		r.T.Fatal(drive.Err())
	}
	r.guest.Kill() // it would send them again
	r.Kill(world.Power)

	var host atomic.Pointer[string]
	r.when(func(m *world.Message) world.Fate {
		if m.Kind == wire.KindSyncEnd && !m.Answer && m.Group == uint32(r.id) {
			host.CompareAndSwap(nil, new(m.To))
			return world.Lost
		}
		return world.Arrives
	})
	r.startAllBut(away)
	r.Until(time.Minute, "a member has the object", func() bool { return host.Load() != nil })
	return r.others[slices.IndexFunc(r.others, func(m *world.Machine) bool { return m.Host == *host.Load() })]
}

// withObjectAhead has that member take over, so that the object's version is beyond the group's
// last entry. f also gets a node that is down, and has all entries before the primary's writes.
func withObjectAhead(t *testing.T, snapshots int, f func(t *testing.T, r *one, member, away *world.Machine)) {
	withOne(t, world.Options{Nodes: 5, Disks: 2, MinCopies: 1}, func(t *testing.T, r *one) {
		for i := range snapshots {
			r.snapshot(fmt.Sprint("s", i))
			r.write(0, 1)
		}
		member := r.interruptTakeover(r.others[1])
		r.primary.Kill()
		r.when(nil)
		r.come()
		r.disk.Holds(twin(2), r.off(0), "after the takeover")
		if g := r.copyOn(member); g.VersionOf(r.key()).LSN <= g.Last().LSN+1 {
			t.Fatalf("the object is at %v, and its group at %v", g.VersionOf(r.key()), g.Last())
		}
		f(t, r, member, r.others[1])
	})
}

// failOver lets the node that was away join, and then take the group over.
func (r *one) failOver(member, away *world.Machine) {
	r.T.Helper()
	r.Until(time.Minute, "it is in sync", func() bool { return slices.Contains(r.group().InSync, away.Node().Self()) })
	member.Kill()
}

// No entry of the group's own log has changed the block.
func TestR20BlockAheadOfItsGroupIsCopied(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		t.Run(fmt.Sprint("restarts=", restarts), func(t *testing.T) {
			withObjectAhead(t, 0, func(t *testing.T, r *one, member, away *world.Machine) {
				if restarts {
					member.Kill()
					member.Start()
					r.read(0)
				}
				away.Start()
				r.failOver(member, away)
				r.disk.Holds(twin(2), r.off(0), "after the failover")
			})
		})
	}
}

// The write lowers the object's version.
func TestR20ObjectAheadIsWrittenDuringItsCopy(t *testing.T) {
	for name, c := range map[string]struct {
		snapshots int
		data      []byte
	}{"whole": {0, twin(3)}, "in parts": {3, fill(3)}} {
		t.Run(name, func(t *testing.T) {
			if c.snapshots > 0 {
				defer replica.ShortParts(8)()
			}
			withObjectAhead(t, c.snapshots, func(t *testing.T, r *one, member, away *world.Machine) {
				var read atomic.Bool // the working layer's old block is on its way
				vid := r.Map().Working("d").Vid
				r.when(func(m *world.Message) (fate world.Fate) {
					if m.Kind == wire.KindCopyData && !m.Answer {
						wire.EachCopyItem(m.Meta, func(it wire.CopyItem) error {
							if it.Vid == vid && !read.Swap(true) {
								fate = world.Fate(500 * time.Millisecond)
							}
							return nil
						})
					}
					return fate
				})
				away.Start()
				r.Until(time.Minute, "the copy has begun", read.Load)
				r.put(c.data)
				if err := r.disk.Flush(); err != nil {
					t.Fatal(err)
				}
				r.failOver(member, away)
				r.disk.Holds(c.data, r.off(0), "after the failover")
			})
		})
	}
}

// The write comes during the first pass of a move to another drive, or after it.
func TestR20ObjectAheadIsWrittenDuringItsMove(t *testing.T) {
	for _, installed := range []bool{false, true} {
		t.Run(fmt.Sprint("installed=", installed), func(t *testing.T) {
			withObjectAhead(t, 0, func(t *testing.T, r *one, member, _ *world.Machine) {
				_, to := r.disks(member)
				from, key := r.dir(member), r.key()
				var waits atomic.Bool
				written := make(chan struct{})
				member.Disturb(func(op, name string) error {
					if op != "sync" || strings.HasPrefix(name, from) || !slices.Contains(to.Groups(), objstore.GroupID(r.id)) {
						return nil
					}
					there := !to.Group(objstore.GroupID(r.id)).VersionOf(key).IsZero()
					if (there || strings.Contains(name, "/obj/")) && there == installed && !waits.Swap(true) {
						<-written
					}
					return nil
				})
				go func() {
					defer close(written)
					r.Until(time.Minute, "the move waits for the drive", waits.Load)
					r.put(twin(3))
				}()
				r.move(member, to)
				<-written
				r.disk.Holds(twin(3), r.off(0), "after the move")
			})
		})
	}
}

// The object gets ahead during the move: a takeover has lost another one, and rewinds the log.
func TestR20LogIsRewoundDuringAMove(t *testing.T) {
	withOne(t, world.Options{Nodes: 5, Copies: 2, MinCopies: 1, Disks: 2, Groups: 16, LoseUnsynced: true}, func(t *testing.T, r *one) {
		scrubbing(r.World, "1")
		primary, index := r.primary, r.index+1
		for r.Map().GroupFor(r.Map().Working("d"), index) != r.id {
			index++
		}
		off := int64(index) * objstore.ObjectSize
		put := func(data []byte) {
			if _, err := r.disk.WriteAt(data, off); err != nil {
				t.Fatal(err)
			}
		}
		if err := r.disk.Flush(); err != nil {
			t.Fatal(err)
		}
		r.write(0, 2)
		for range 8 {
			put(twin(1))
		}
		from := r.dir(primary)
		r.guest.Kill()
		r.Kill(world.Power, primary, r.others[0])
		primary.FS().Remove(r.file(primary))
		r.Pass(30 * time.Second)
		r.come()

		var begun, fetched, waits atomic.Bool
		r.when(func(m *world.Message) world.Fate {
			switch {
			case m.Group != uint32(r.id) || m.From != primary.Host:
			case m.Kind == wire.KindUnitList && !begun.Swap(true):
				return world.Fate(300 * time.Millisecond)
			case m.Kind == wire.KindSyncEnd:
				fetched.Store(true)
				return world.Lost
			}
			return world.Arrives
		})
		r.start(primary, r.others[0])
		r.Until(time.Minute, "the takeover resyncs the member", begun.Load)
		_, to := r.disks(primary)
		written := make(chan struct{})
		primary.Disturb(func(op, name string) error {
			if op == "sync" && !strings.HasPrefix(name, from) && strings.Contains(name, "/obj/") && !waits.Swap(true) {
				<-written
			}
			return nil
		})
		go func() {
			defer close(written)
			r.Until(time.Minute, "the move waits, and the object is fetched", func() bool { return waits.Load() && fetched.Load() })
			r.others[0].Kill() // or it would take over, and its resync would end the move
			put(twin(2))
		}()
		r.Until(time.Minute, "the group moves", func() bool { // it fails if it meets the lost object first
			return primary.Node().Engine().Move(r.Ctx, r.id, to, func() {}) == nil
		})
		<-written
		r.disk.Holds(twin(2), off, "after the move")
	})
}

// endResync leaves a member as its own takeover does before the first entry.
func (r *one) endResync(member *world.Machine) {
	r.T.Helper()
	g := r.copyOn(member)
	if err := g.EndSyncing(g.Last()); err != nil {
		r.T.Fatal(err)
	}
}

// A power cut takes that entry. The member's log is then that of another member, which it has never
// made equal. Either of them leads the next takeover.
func TestR19ObjectsAheadAreCompared(t *testing.T) {
	compareAhead(t, func(r *one) *world.Machine { return r.interruptTakeover(nil) })
}

// The same for an object that the dead primary had deleted, which no version shows.
func TestR19DeletionAheadIsCompared(t *testing.T) {
	tier.Long(t)
	compareAhead(t, func(r *one) *world.Machine {
		if err := r.disk.Close(); err != nil {
			r.T.Fatal(err)
		}
		r.Create("other", 1<<30)
		r.loseEntriesOf(r.primary)
		r.Propose(&state.Command{RenameVDI: &state.RenameVDI{Name: "d", New: "deleted"}})
		r.Propose(&state.Command{RenameVDI: &state.RenameVDI{Name: "other", New: "d"}})
		r.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "deleted"}})
		r.Until(time.Minute, "the primary has deleted the object", func() bool { return len(r.objectsOn(r.primary)) == 0 })
		return r.interruptResync(nil)
	})
}

// moveBeforeTakeover resumes the set without its primary. A member moves its copy to its other
// drive before the new primary has asked it.
func (r *one) moveBeforeTakeover(member *world.Machine) {
	r.T.Helper()
	node := member.Node().Self().Node
	r.Propose(&state.Command{StartMaintenance: &state.StartMaintenance{Node: node, For: time.Hour, Force: true}})
	r.Kill(world.Power)
	r.when(lose(wire.KindActivate))
	r.startAllBut(r.primary)
	r.Until(time.Minute, "the set resumes", func() bool { return slices.Contains(r.group().InSync, member.Node().Self()) })
	_, to := r.disks(member)
	r.move(member, to)
	r.Propose(&state.Command{EndMaintenance: &state.EndMaintenance{Node: node}})
}

// compareAhead takes the member that interrupt returns through the next takeover.
func compareAhead(t *testing.T, interrupt func(*one) *world.Machine) {
	for _, c := range []struct{ checkpoint, leads, moves bool }{
		{}, {leads: true}, {checkpoint: true}, {checkpoint: true, leads: true}, {leads: true, moves: true},
	} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			withOne(t, world.Options{Nodes: 5, Disks: 2}, func(t *testing.T, r *one) {
				member, other := interrupt(r), r.others[0]
				if other == member {
					other = r.others[1]
				}
				if r.endResync(member); c.checkpoint {
					r.checkpoint(member)
				}
				if c.moves {
					r.moveBeforeTakeover(member)
				}
				follower := map[bool]*world.Machine{false: member, true: other}[c.leads].Node().Self().Node
				r.Propose(&state.Command{StartMaintenance: &state.StartMaintenance{Node: follower, For: time.Hour, Force: true}})
				r.Kill(world.Power)
				r.when(nil)
				r.startAllBut(r.primary)
				r.Pass(time.Minute)
				r.come()
				r.read(0)
				if r.group().Primary.Node == follower {
					t.Error("the node in maintenance leads")
				}
				if a, b := r.objectsOn(member), r.objectsOn(other); !slices.Equal(a, b) {
					t.Errorf("two members have the objects %v and %v", a, b)
				}
				r.primary.Start()
				r.Whole()
			})
		})
	}
}

// Such a copy is complete. It must not count as lost because another drive of its node has failed.
func TestR19OnlyCopyWithObjectsAheadServes(t *testing.T) {
	withOne(t, world.Options{Nodes: 5, Disks: 2, MinCopies: 1}, func(t *testing.T, r *one) {
		member := r.interruptTakeover(r.others[1])
		_, other := r.disks(member)
		dir := member.Dirs()[slices.Index(member.Node().Stores(), other)] + "/"
		r.endResync(member)
		r.Kill(world.Power, r.primary, member)
		r.when(nil)
		member.Disturb(func(op, name string) error {
			if slices.ContainsFunc([]string{"obj", "journal", "catalog"}, func(s string) bool { return strings.HasPrefix(name, dir+s) }) {
				return syscall.EIO
			}
			return nil
		})
		member.Start()
		r.Pass(time.Minute)
		r.come()
		if x := r.read(0); x != twin(2)[0] {
			t.Errorf("reads %d", x)
		}
	})
}
