package replica_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// A primary whom raft's leader does not reach has no lease soon, and another takes its place. It
// does not know, and clients still reach it.
func TestInvariant4NoLeaseNoService(t *testing.T) {
	withOne(t, world.Options{Wire: world.Direct}, func(t *testing.T, r *one) {
		old := r.primary
		c, m := r.hello("late", 1, old), r.Map()
		defer c.Close()
		if s, _ := r.ask(c, m, wire.KindRead, 0, nil); s != wire.StatusOK {
			t.Fatalf("with a lease: %v", s)
		}
		for _, x := range r.Machines() {
			if x.Node().IsLeader() {
				r.Net.Cut(x.Host, old.Host)
			}
		}
		r.Until(10*time.Second, "another is the primary", func() bool { r.look(); return r.primary != nil && r.primary != old })
		r.write(0, 2)
		for _, kind := range []wire.Kind{wire.KindRead, wire.KindFlush} {
			if s, out := r.ask(c, m, kind, 0, nil); s == wire.StatusOK {
				t.Errorf("%v was answered without a lease: %.1x", kind, out)
			}
		}
		if s, _ := r.ask(c, m, wire.KindWrite, 0, fill(3)); s == wire.StatusOK {
			t.Error("a write was answered without a lease")
		}
		r.Net.HealAll()
		if x := r.read(0); x != 2 {
			t.Errorf("reads %d", x)
		}
		r.Whole()
	})
}

// A frame that was under way on a client's older connection changes nothing once a newer one was
// let in.
func TestR15LateWriteOnAnOlderConnection(t *testing.T) {
	withOne(t, world.Options{Nodes: 3}, func(t *testing.T, r *one) {
		old := r.hello("client", 1, r.primary)
		defer old.Close()
		newer := r.hello("client", 2, r.primary)
		defer newer.Close()
		if s, _ := r.ask(newer, r.Map(), wire.KindWrite, 0, fill(2)); s != wire.StatusOK {
			t.Fatal(s)
		}
		if s, _ := r.ask(old, r.Map(), wire.KindWrite, 0, fill(1)); s != wire.StatusOldConn && s != wire.StatusFailed {
			t.Errorf("the late write was answered %v", s)
		}
		if x := r.read(0); x != 2 {
			t.Errorf("a late write landed on a later one: %d", x)
		}
	})
}

// A session that was fenced is refused for good, its flushes too (R14).
func TestR14FencedSession(t *testing.T) {
	withOne(t, world.Options{Nodes: 3}, func(t *testing.T, r *one) {
		m := r.Map()
		r.Propose(&state.Command{Unlock: &state.Unlock{Name: "d"}})
		r.come()
		r.write(0, 9)
		c := r.hello("old", 1, r.primary)
		defer c.Close()
		for kind, data := range map[wire.Kind][]byte{wire.KindWrite: fill(2), wire.KindRead: nil, wire.KindFlush: nil} {
			if s, _ := r.ask(c, m, kind, 0, data); s != wire.StatusFenced {
				t.Errorf("%v of a fenced session: %v", kind, s)
			}
		}
	})
}

// A message under a term older than the replica knows, from another primary than the present one,
// changes nothing (invariant 6, R5).
func TestInvariant6OldTermChangesNothing(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		g := r.group()
		r.primary.Kill()
		if x := r.read(0); x != 1 { // by another primary
			t.Errorf("reads %d", x)
		}
		r.look()
		n := r.others[0]
		c := r.dial("late", n)
		defer c.Close()
		before := r.last(n)
		for _, kind := range []wire.Kind{wire.KindAppend, wire.KindActivate, wire.KindSync, wire.KindSyncStart, wire.KindCopyDrop, wire.KindSyncEnd} {
			en := objstore.Entry{Number: objstore.Number{Term: g.Term, LSN: before.LSN + 1}}
			meta := en.AppendHead((&wire.Append{}).Append(nil))
			if kind != wire.KindAppend {
				meta = make([]byte, 16)
			}
			h, _, _, err := c.Do(r.Ctx, wire.Header{Kind: kind, Group: uint32(r.id), Term: g.Term, From: g.Primary.Inc, To: n.Node().Self().Inc}, meta, nil)
			if err == nil && h.Status == wire.StatusOK {
				t.Errorf("%v under an old term was obeyed", kind)
			}
		}
		if now := r.last(n); now.Term == g.Term && now != before {
			t.Errorf("an old term moved the replica from %v to %v", before, now)
		}
	})
}

// While fewer than min-copies have what is committed, writes wait and reads go on; when one
// returns, writes go on.
func TestR10BelowMinCopiesWritesWait(t *testing.T) {
	withOne(t, world.Options{Nodes: 5, Setup: world.Witnesses("n0", "n1")}, func(t *testing.T, r *one) {
		r.Kill(world.Kill, r.others...)
		time.Sleep(3 * time.Second)
		if x := r.read(0); x != 1 {
			t.Errorf("reads %d", x)
		}
		done := r.writing(0, 2)
		if answered(done, 5*time.Second) {
			t.Error("a write was acknowledged with one copy of at least two")
		}
		r.others[1].Start()
		if !answered(done, 20*time.Second) {
			t.Error("a write waits, though one is back")
		}
		r.others[0].Start()
		r.Whole()
	})
}

// An entry that does not follow the last one is not taken.
func TestR1EntriesComeInOrder(t *testing.T) {
	withOne(t, world.Options{Nodes: 3}, func(t *testing.T, r *one) {
		n, g := r.others[0], r.group()
		c := r.dial("ahead", n)
		defer c.Close()
		before := r.last(n)
		en := objstore.Entry{Number: objstore.Number{Term: g.Term, LSN: before.LSN + 2}}
		ctx, cancel := context.WithTimeout(r.Ctx, time.Second)
		defer cancel()
		h, _, _, err := c.Do(ctx, wire.Header{Kind: wire.KindAppend, Group: uint32(r.id), Term: g.Term, From: g.Primary.Inc, To: n.Node().Self().Inc}, en.AppendHead((&wire.Append{}).Append(nil)), nil)
		if err != nil || h.Status != wire.StatusGap {
			t.Errorf("an entry after one that is missing: %v %v", h.Status, err)
		}
		if now := r.last(n); now != before {
			t.Errorf("it was taken: %v after %v", now, before)
		}
	})
}

// A set shrinks while an entry is under way to a member that stays: it gets it under the number
// that it has.
func TestR3EntriesKeepTheirNumbers(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		b, c := r.others[0], r.others[1]
		r.Net.Cut(r.primary.Host, b.Host)
		r.Net.Cut(r.primary.Host, c.Host)
		done := r.writing(0, 2)
		time.Sleep(50 * time.Millisecond)
		was := r.group().Term
		r.Net.Reset(r.primary.Host, b.Host)
		c.Kill()
		r.Until(time.Second, "a smaller set", func() bool { return r.group().Term > was })
		time.Sleep(50 * time.Millisecond) // the primary knows
		r.Net.HealAll()
		if !answered(done, 20*time.Second) {
			r.Dump()
			t.Fatal("not answered")
		}
		if x, y := r.last(r.primary), r.last(b); x != y {
			t.Errorf("the same entry is %v on one and %v on the other", x, y)
		}
		c.Start()
		r.Whole()
	})
}

// A member whose disk does not take an entry has not got it.
func TestR4HasItMeansWritten(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		n := r.others[0]
		self := n.Node().Self()
		n.Disturb(refuseWrites)
		r.write(0, 2)
		if slices.Contains(r.group().InSync, self) {
			t.Error("a write was answered by a set with a member whose disk did not take it")
		}
	})
}

// refuseWrites is a disk whose journal and objects take nothing.
func refuseWrites(op, name string) error {
	if op == "write" && (strings.Contains(name, "/journal") || strings.Contains(name, "/obj")) {
		return syscall.EIO
	}
	return nil
}

// A message to a node's earlier incarnation changes nothing.
func TestR5MessagesNameIncarnations(t *testing.T) {
	withOne(t, world.Options{Nodes: 3}, func(t *testing.T, r *one) {
		n, g := r.others[0], r.group()
		c := r.dial("late", n)
		defer c.Close()
		for _, kind := range []wire.Kind{wire.KindSync, wire.KindActivate, wire.KindUnitList} {
			h, _, _, err := c.Do(r.Ctx, wire.Header{Kind: kind, Group: uint32(r.id), Term: g.Term, From: g.Primary.Inc, To: n.Node().Self().Inc - 1}, make([]byte, 16), nil)
			if err != nil || h.Status != wire.StatusWrongInc {
				t.Errorf("%v to an incarnation that ended: %v %v", kind, h.Status, err)
			}
		}
	})
}

// The primary ends, or all do, while a write is on its way to some. Whoever becomes primary, the
// longest prefix wins, and everybody has it then.
func TestR7LongestPrefixWins(t *testing.T) {
	for _, who := range []string{"all", "the primary"} {
		t.Run(who, func(t *testing.T) { longestPrefix(t, who == "all") })
	}
}

func TestR19MembersAreMadeEqual(t *testing.T) { longestPrefix(t, false) }

func longestPrefix(t *testing.T, all bool) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		for i := range 2 {
			r.settled()
			end := []*world.Machine{r.primary}
			if all {
				end = append(end, r.others...)
			}
			// A cut cable would keep the entry, and might deliver it when it is mended.
			lacks := r.others[i].Host
			r.when(func(m *world.Message) world.Fate {
				if m.Kind == wire.KindAppend && m.To == lacks {
					return world.Lost
				}
				return world.Arrives
			})
			done := r.writing(0, 2)
			time.Sleep(50 * time.Millisecond)
			if answered(done, 0) {
				t.Fatal("a write was answered that one lacks")
			}
			r.guest.Kill() // it would send it again
			r.Kill(world.Kill, end...)
			r.when(nil)
			if all {
				r.start(end...)
			}
			r.come()
			if x := r.read(0); x != 2 {
				t.Errorf("reads %d", x)
			}
			if !all {
				r.start(end...)
			}
			r.Whole()
			r.write(0, 1)
		}
	})
}

// A joining that is agreed, though its primary has not heard: nothing is answered without the new
// member.
func TestR9UndecidedJoinCounts(t *testing.T) {
	withOne(t, world.Options{Wire: world.Direct}, func(t *testing.T, r *one) {
		d := r.others[0]
		d.Kill()
		r.write(0, 2)
		begun := make(chan (<-chan struct{}), 1)
		var once atomic.Bool
		r.when(func(m *world.Message) world.Fate {
			if m.From != r.primary.Host || !r.adds(proposed(m)) || once.Swap(true) {
				return world.Arrives
			}
			r.Net.Cut(m.To, r.primary.Host) // neither an answer nor a map
			r.Net.Cut(r.primary.Host, d.Host)
			begun <- r.writing(0, 3)
			return world.Fate(20 * time.Millisecond) // the other one has it then
		})
		d.Start()
		var done <-chan struct{}
		select {
		case done = <-begun:
		case <-time.After(time.Minute):
			t.Fatal("it is not proposed")
		}
		r.Until(time.Second, "it is a member", func() bool { return len(r.group().InSync) == 3 })
		if answered(done, time.Second) {
			t.Error("a write was answered without a member of the set")
		}
		r.Net.HealAll()
		if !answered(done, 30*time.Second) {
			t.Error("a write is not answered")
		}
	})
}

// A member does not answer, and nor does who decides: nothing is answered before it is out of the
// set.
func TestR10ShrinkBeforeAnswer(t *testing.T) {
	withOne(t, world.Options{Wire: world.Direct}, func(t *testing.T, r *one) {
		r.when(func(m *world.Message) world.Fate {
			if m.From == r.primary.Host && m.Kind == wire.KindPropose {
				return world.Lost
			}
			return world.Arrives
		})
		r.Net.Cut(r.primary.Host, r.others[0].Host)
		done := r.writing(0, 2)
		if answered(done, 15*time.Second) {
			t.Error("a write was answered though a member of the set lacks it")
		}
		r.when(nil)
		if !answered(done, 30*time.Second) {
			t.Error("not answered when the set could shrink")
		}
		r.Net.HealAll()
		r.Whole()
	})
}

// A node that was away joins, then all lose power, and it alone comes back and is told to go on: it
// has what was flushed.
func TestR11JoinsWithDurableData(t *testing.T) {
	withOne(t, world.Options{Nodes: 5}, func(t *testing.T, r *one) {
		d := r.others[0]
		d.Kill()
		for i := range int64(40) {
			r.write(i, byte(100+i))
		}
		if err := r.disk.Flush(); err != nil {
			t.Fatal(err)
		}
		d.Start()
		r.Until(time.Minute, "it has joined", func() bool { return len(r.group().InSync) == 3 })
		r.Kill(world.Power, r.primary, r.others[0], r.others[1])
		d.Start()
		r.Until(time.Minute, "it is in service", func() bool { n := d.Node(); return r.Map().InService(n.Self()) })
		g := r.group()
		r.Propose(&state.Command{Force: &state.Force{Groups: []state.GroupTerm{{Group: g.ID, Term: g.Term}}}})
		for i := range int64(40) {
			if x := r.read(i); x != byte(100+i) {
				t.Fatalf("block %d is %d", i, x)
			}
		}
	})
}

// A replica whose disk is slow joins when it has made durable what it holds, whoever writes
// meanwhile.
func TestR11SlowDiskJoinsWithDurableData(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		d := r.others[0]
		d.Kill()
		r.write(0, 2)
		synced, ending := make(chan struct{}), make(chan struct{})
		var once sync.Once
		d.Disturb(func(op, name string) error {
			if op != "sync" && op != "syncfs" {
				return nil
			}
			if n := d.Node(); n != nil && n.Engine().Ending(r.id) {
				once.Do(func() { close(ending) })
				<-synced
			}
			return nil
		})
		d.Start()
		if !answered(ending, time.Minute) {
			t.Fatal("it is not brought up to date")
		}
		for i := range int64(100) {
			r.write(i, 3)
			time.Sleep(10 * time.Millisecond)
		}
		if n := len(r.group().InSync); n != 2 {
			t.Errorf("%d replicas are in sync before the third has made durable what it holds", n)
		}
		close(synced)
		r.Whole()
		if d.Node().Engine().Syncing(r.id) {
			t.Error("it is in sync and takes itself for one that is brought up to date")
		}
	})
}

// A member that refuses once to say where it stands is asked again: the set may be too small to go
// on without it.
func TestR19MemberIsAskedAgain(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		var refused atomic.Bool
		r.when(func(m *world.Message) world.Fate {
			if m.Kind == wire.KindActivate && !m.Answer && state.GroupID(m.Group) == r.id && !refused.Swap(true) {
				return m.Refuse(wire.StatusWrongInc)
			}
			return world.Arrives
		})
		r.primary.Kill()
		r.write(0, 2)
		if !refused.Load() {
			t.Error("nobody was asked")
		}
	})
}

// A read does not show a write that may still be undone.
func TestR16ReadWaitsForTheWrite(t *testing.T) {
	withOne(t, world.Options{Wire: world.Direct}, func(t *testing.T, r *one) {
		c := r.hello("reader", 1, r.primary)
		defer c.Close()
		r.Net.Cut(r.primary.Host, r.others[0].Host)
		r.writing(0, 2)
		time.Sleep(50 * time.Millisecond)
		if s, out := r.ask(c, r.Map(), wire.KindRead, 0, nil); s == wire.StatusOK {
			t.Errorf("read %d, which one member lacks", out[0])
		}
	})
}

// While a node that was away is brought up to date, the very object is written again and again.
func TestR20WritesToWhatIsStillToBeCopied(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		d := r.others[0]
		for round := range byte(3) {
			d.Kill()
			for i := range int64(30) {
				r.write(10+i, 10*round+1)
			}
			var stop atomic.Bool
			var wg sync.WaitGroup
			wg.Go(func() {
				for x := byte(0); !stop.Load(); x++ {
					r.write(0, x)
				}
			})
			d.Start()
			r.Until(time.Minute, "it is back", r.WholeNow)
			stop.Store(true)
			wg.Wait()
			r.Whole()
		}
	})
}

// A write arrives before a returning node has listed its objects. If the node applied it, its stale
// object would have the newest version, and would not be copied.
func TestR20WriteBeforeTheObjectsAreListed(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		d := r.others[0]
		d.Kill()
		r.write(10, 2)
		var asked atomic.Bool
		group := uint32(r.Map().GroupFor(r.Map().Working("d"), uint32(r.index)))
		r.when(func(m *world.Message) world.Fate {
			if m.Kind != wire.KindUnitList || m.Answer || m.To != d.Host || m.Group != group {
				return world.Arrives
			}
			asked.Store(true)
			return world.Fate(time.Second)
		})
		d.Start()
		r.Until(time.Minute, "the primary asks for the list", asked.Load)
		r.write(0, 3)
		r.Until(time.Minute, "it is back", r.WholeNow)
		r.when(nil)
		r.Whole()
	})
}

// All restart: until one of them serves again, nobody gives a copy up, though no set names what
// they are now. A copy that was given up would be offered to its primary, which may still save it.
func TestR21NoCopyIsGivenUpEarly(t *testing.T) {
	withOne(t, world.Options{Nodes: 3}, func(t *testing.T, r *one) {
		r.guest.Kill() // it would send again what is lost
		r.when(func(m *world.Message) world.Fate {
			if m.Kind == wire.KindOffer && !m.Answer {
				t.Errorf("%s has given up a copy", m.From)
			}
			return world.Arrives
		})
		r.Kill(world.Kill)
		r.start(r.Machines()...)
		r.come()
		if x := r.read(0); x != 1 {
			t.Errorf("reads %d", x)
		}
		r.Whole()
	})
}

// A question of the primary arrives when the group has moved, and the node has let go of its copy.
func TestR21LateMessageDoesNotKeepACopy(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		d := r.others[0]
		self, store := d.Node().Self(), d.Node().Stores()[0]
		var offered atomic.Bool
		r.when(func(m *world.Message) world.Fate {
			if m.Kind != wire.KindOffer || m.Answer || m.Group != uint32(r.id) {
				return world.Arrives
			}
			offered.Store(true)
			return m.Refuse(wire.StatusBusy)
		})
		r.Propose(&state.Command{NodeOut: &state.NodeOut{Node: self.Node, Drain: true}})
		r.Until(time.Minute, "the copy is offered", offered.Load)
		r.Whole()
		c := r.dial("late", d)
		defer c.Close()
		late := wire.Header{Kind: wire.KindFlaws, Group: uint32(r.id), Term: r.group().Term, From: r.group().Primary.Inc, To: self.Inc}
		if h, _, _, err := c.Do(r.Ctx, late, nil, nil); err != nil || h.Status != wire.StatusOK {
			t.Fatal(h.Status, err)
		}
		r.when(nil)
		r.Until(time.Minute, "the copy is deleted", func() bool { return !store.Holds(objstore.GroupID(r.id)) })
	})
}

// From the closing of a vid on writes to it wait, until the snapshot is there or given up.
func TestR22WritesWaitWhileAVidIsClosed(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		r.when(lose(wire.KindClosed))
		c := r.hello("again", 1, r.primary)
		defer c.Close()
		res := r.Propose(&state.Command{CloseVDI: &state.CloseVDI{Name: "d", Tag: "s"}})
		time.Sleep(50 * time.Millisecond)
		done := r.writing(0, 2)
		if answered(done, time.Second) {
			t.Error("a write to a vid that is being frozen was done")
		}
		if s, _ := r.ask(c, r.Map(), wire.KindWrite, wire.FlagAgain, fill(3)); s == wire.StatusOK {
			t.Error("a write was done that says that it is sent again, where no group lost anything")
		}
		r.Propose(&state.Command{AbortClose: &state.AbortClose{Vid: res.Vid, Closing: res.Index, Why: "test"}})
		if !answered(done, 10*time.Second) {
			t.Error("not answered when the snapshot was given up")
		}
	})
}
