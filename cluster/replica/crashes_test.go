package replica_test

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// Takeovers whose primaries crash one after the other. No drive loses flushed data in these tests.

// A power cut leaves three members with logs of three lengths, while the guest's host keeps
// running. The longest begins to make the middle one equal, and dies. The shortest is the only
// whole copy then, so it takes the middle one's objects back, and dies too. The middle one must not
// report its old log as recovered, or the client would send nothing again.
func TestR19RevertedMemberRewindsItsLog(t *testing.T) {
	withOne(t, world.Options{Nodes: 5, LoseUnsynced: true}, revertMember)
}

func revertMember(t *testing.T, r *one) {
	if err := r.disk.Flush(); err != nil {
		t.Fatal(err)
	}
	place := func(m *world.Machine) int { return slices.Index(r.group().InSync, m.Node().Self()) }
	slices.SortFunc(r.others, func(a, b *world.Machine) int { return place(a) - place(b) })
	long, middle, short := r.primary, r.others[0], r.others[1]
	r.write(1, 7)
	r.write(0, 2)
	middle.Node().Stores()[0].SyncWait() // the kernel writes its pages back
	r.write(2, 7)
	long.Node().Stores()[0].SyncWait()
	r.Kill(world.Power, long, middle, short)

	var from atomic.Pointer[string]
	r.when(func(m *world.Message) world.Fate {
		if m.Kind == wire.KindSyncEnd && !m.Answer && m.Group == uint32(r.id) && m.To == middle.Host {
			from.Store(new(m.From))
			return world.Lost
		}
		return world.Arrives
	})
	r.start(long, middle, short)
	for _, m := range []*world.Machine{long, short} {
		r.Until(time.Minute, m.Host+" has copied its objects", func() bool { return from.Load() != nil && *from.Load() == m.Host })
		m.Kill()
	}
	r.when(nil)
	r.Until(time.Minute, "the resume ends", func() bool { return r.group().RecoveredAt == r.group().Resumes })
	r.start(long, short)
	r.Whole()
	if err := r.disk.Flush(); err != nil {
		t.Fatal(err)
	}
	if got := r.read(0); got != 2 {
		t.Errorf("the write of 2 was answered, and so was the flush, but the block reads %d", got)
	}
}

// layered is a group whose objects have two layers, and are copied in parts. A copy that breaks off
// between two parts leaves an object that cannot be read.
type layered struct {
	*one
	blocks []int64 // that are flushed, and hold fives
}

// withLayers cuts the power of all members. Only the first secondary, which f gets as the primary,
// keeps the last writes to each object.
func withLayers(t *testing.T, o world.Options, f func(t *testing.T, r layered)) {
	o.Nodes, o.Groups, o.LoseUnsynced = 5, 16, true
	o.Setup = func(_ *world.Machine, o *daemon.Options) { o.Node.PartBlocksMax = 8 }
	withOne(t, o, func(t *testing.T, one *one) {
		r := layered{one: one}
		for i := range uint32(256) {
			for b := int64(0); b < 8 && len(r.blocks) < 24 && r.Map().GroupFor(r.Map().Working("d"), i) == r.id; b++ {
				r.blocks = append(r.blocks, (int64(i)-int64(r.index))*objstore.BlocksPerObject+b)
			}
		}
		r.writeAndFlush()
		r.Snapshot("d", "s")
		r.writeAndFlush()
		for i := 0; i < len(r.blocks); i += 8 {
			r.write(r.blocks[i]+100, 6)
		}
		r.primary, r.others[0] = r.others[0], r.primary
		r.primary.Node().Stores()[0].SyncWait()
		r.guest.Kill()
		r.Kill(world.Power, append(r.others, r.primary)...)
		f(t, r)
	})
}

func (r layered) writeAndFlush() {
	for _, b := range r.blocks {
		r.write(b, 5)
	}
	if err := r.disk.Flush(); err != nil {
		r.T.Fatal(err)
	}
}

func (r layered) startAll() {
	for _, m := range r.Machines() {
		if m.Node() == nil {
			m.Start()
		}
	}
}

// stopAt holds a machine's resyncs up at a message, and starts some machines. It returns the other
// end of that message, or nil if none has come for a long time.
func (r layered) stopAt(kind wire.Kind, of *world.Machine, starts ...*world.Machine) (other *world.Machine) {
	var host atomic.Pointer[string]
	r.when(func(m *world.Message) world.Fate {
		switch {
		case m.Kind == wire.KindRenew && !m.Answer: // so a node answers a takeover before it is in service
			return world.Fate(150 * time.Millisecond)
		case m.Frame.Kind != kind || m.Group != uint32(r.id):
		case m.Answer && m.To == of.Host:
			host.Store(new(m.From))
			return world.Lost
		case !m.Answer && m.From == of.Host:
			host.Store(new(m.To))
			return world.Lost
		}
		return world.Arrives
	})
	r.start(starts...)
	for began := r.Now(); host.Load() == nil; r.Pass(10 * time.Millisecond) {
		if r.Now() > began+10*time.Second {
			return nil
		}
	}
	return r.Machines()[slices.IndexFunc(r.Machines(), func(m *world.Machine) bool { return m.Host == *host.Load() })]
}

const partIsLaid = wire.KindCopyEnd | wire.KindAnswer

// wantFlushedBlocks starts all nodes, and reads the blocks.
func (r layered) wantFlushedBlocks() {
	r.when(nil)
	r.startAll()
	r.Until(5*time.Minute, "every group is whole", r.WholeNow)
	r.come()
	for _, b := range r.blocks {
		if got := r.read(b); got != 5 {
			r.T.Fatalf("with all nodes back, the flushed block %d reads %d", b, got)
		}
	}
	r.Whole()
}

// The only whole copy dies while it makes the other member equal. It returns, and answers that
// member's takeover before it is in service, so it cannot be given the group yet. If the mixture
// overwrote it meanwhile, two more crashes would leave no readable copy of an object.
func TestR19MixtureWaitsForAWholeMember(t *testing.T) {
	withLayers(t, world.Options{Copies: 2}, func(t *testing.T, r layered) {
		whole, mixture := r.primary, r.others[0]
		if r.stopAt(partIsLaid, whole, whole, mixture) == nil {
			t.Fatal("no takeover has copied anything")
		}
		r.Kill(world.Vanish, whole)
		r.Pass(6 * time.Second)
		if r.stopAt(wire.KindSyncStart, mixture, whole) != nil && r.group().RecoveredAt != r.group().Resumes {
			t.Error("a mixture has begun to overwrite the only whole copy")
		}
		r.wantFlushedBlocks()
	})
}

// Two members are mixtures. The one that leads has half of an object, and the other dies while it
// is being fetched. The resume must not have ended, or nothing would wait for that member any more.
func TestR39FetchDoesNotEndTheResume(t *testing.T) {
	withLayers(t, world.Options{MinCopies: 3}, func(t *testing.T, r layered) {
		half := r.stopAt(partIsLaid, r.primary, r.primary, r.others[0], r.others[1])
		if half == nil {
			t.Fatal("no takeover has copied anything")
		}
		half.Kill()
		complete := r.stopAt(wire.KindSyncEnd, r.primary)
		if complete == nil {
			t.Fatal("the takeover has not continued")
		}
		r.Propose(&state.Command{StartMaintenance: &state.StartMaintenance{Node: complete.Node().Self().Node, For: time.Hour, Force: true}})
		r.Propose(&state.Command{Set: &state.Set{Key: "resume-wait", Value: "3s"}})
		r.Kill(world.Kill, r.primary, complete)
		if r.stopAt(wire.KindFetch, half, half, complete) != complete {
			t.Fatal("the object is not fetched")
		}
		complete.Kill()
		r.Pass(10 * time.Second)
		r.wantFlushedBlocks()
	})
}

// The only whole copy dies while it makes the other member equal. It returns, and dies again before
// it has answered. The map still shows it in service, but the member with half of an object must
// not take it out of the set.
func TestR39HalfOfAnObjectWaitsForASilentMember(t *testing.T) {
	withLayers(t, world.Options{Copies: 2}, func(t *testing.T, r layered) {
		whole, half := r.primary, r.others[0]
		if r.stopAt(partIsLaid, whole, whole, half) == nil {
			t.Fatal("no takeover has copied anything")
		}
		r.Kill(world.Kill, whole)
		r.Pass(6 * time.Second)
		r.when(lose(wire.KindActivate))
		r.start(whole)
		r.Until(time.Minute, "it is a member again", func() bool { return slices.Contains(r.group().InSync, whole.Node().Self()) })
		r.Pass(100 * time.Millisecond)
		r.Kill(world.Kill, whole)
		r.when(nil)
		r.Pass(10 * time.Second)
		if g := r.group(); g.RecoveredAt == g.Resumes {
			t.Errorf("the resume has ended with the set %v", g.InSync)
		}
		r.wantFlushedBlocks()
	})
}

// The drive of the only whole copy fails while that copy makes the other member equal. With
// min-copies 2, the set is too small to take its node out, and the takeover skips it instead. The
// member with half of an object has to wait for that drive in both cases.
func TestR39HalfOfAnObjectWaitsForAFailedDrive(t *testing.T) {
	for _, minCopies := range []int{1, 2} {
		for _, restarts := range []bool{true, false} {
			t.Run(fmt.Sprintf("min-copies %d, restart %v", minCopies, restarts), func(t *testing.T) {
				withLayers(t, world.Options{Copies: 2, MinCopies: minCopies}, func(t *testing.T, r layered) {
					whole, half := r.primary, r.others[0]
					if r.stopAt(partIsLaid, whole, whole, half) == nil {
						t.Fatal("no takeover has copied anything")
					}
					whole.Disturb(func(_, name string) error {
						if strings.Contains(name, "/epoch") {
							return nil
						}
						return syscall.EIO
					})
					r.Until(time.Minute, "the drive has failed", func() bool { return r.group().Primary.Node != whole.Node().Self().Node })
					r.when(nil)
					r.Pass(10 * time.Second)
					if g := r.group(); g.RecoveredAt == g.Resumes {
						t.Errorf("the resume has ended with the set %v", g.InSync)
					}
					if restarts {
						whole.Kill()
					}
					whole.Disturb(nil)
					r.wantFlushedBlocks()
				})
			})
		}
	}
}
