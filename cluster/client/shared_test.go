package client_test

import (
	"errors"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// createShared makes VDI beta, which several clients may write.
func createShared(w *world.World) {
	w.T.Helper()
	w.Propose(&state.Command{CreateVDI: &state.CreateVDI{Name: "beta", Size: 64 << 20, Shared: true}})
}

// openShared opens beta and flushes: the first one covers all in any case.
func openShared(t *testing.T, c *client.Client) *client.Disk {
	t.Helper()
	d := open(t, c, "beta")
	if err := flush(d); err != nil {
		t.Fatal(err)
	}
	return d
}

// TestInvariant2FlushCoversOtherClientsOfASharedVDI: acknowledged by one gateway, flushed through
// another client. Then all lose power, and both clients end.
func TestInvariant2FlushCoversOtherClientsOfASharedVDI(t *testing.T) {
	const step = client.ObjectSize / client.BlockSize
	run(t, world.Options{}, func(t *testing.T, w *world.World) {
		createShared(w)
		guest := w.Program("guest")
		a, b := openShared(t, w.Machine(0).Gateway()), openShared(t, guest.Client)
		for i := range 16 {
			fill(t, a, i*step, byte(i))
		}
		if err := flush(b); err != nil {
			t.Fatal(err)
		}
		guest.Kill()
		w.Blackout()
		heir := open(t, w.Program("heir").Client, "beta")
		for i := range 16 {
			holds(t, heir, i*step, byte(i))
		}
	})
}

// TestInvariant7SharedWritesAreNotSentAgain: a group loses a client's write with its power, and
// another client writes there before the first one hears of it.
func TestInvariant7SharedWritesAreNotSentAgain(t *testing.T) {
	run(t, alone, func(t *testing.T, w *world.World) {
		createShared(w)
		x, maps := follower(w, "x")
		y := w.Program("y").Client
		a, b := openShared(t, x), openShared(t, y)
		block, at := elsewhere(w, "beta")
		fill(t, a, block, 1)
		maps.stop()
		w.Kill(world.Power, at)
		at.Start()
		w.Until(time.Minute, "y knows what the group has", func() bool {
			m := y.Map()
			g := m.Group(m.GroupFor(m.Working("beta"), uint32(block*client.BlockSize/client.ObjectSize)))
			return g.Resumes > 0 && g.RecoveredAt == g.Resumes
		})
		write(t, b, block, 2)
		maps.goOn()
		time.Sleep(time.Second)
		holds(t, b, block, 2)
		lost(t, "read of what was lost", do(a, reading(block)))
		for _, d := range []*client.Disk{a, b} {
			lost(t, "flush over what was lost", flush(d))
			if err := flush(d); err != nil {
				t.Error(err)
			}
		}
		write(t, a, block, 3)
		holds(t, a, block, 3)
		closeAll(t, x, a)
		closeAll(t, y, b)
	})
}

// TestInvariant7SharedChangesHaveNumbers: what is sent again has the number it had, and says which
// older ones may still come.
func TestInvariant7SharedChangesHaveNumbers(t *testing.T) {
	o, fate := faulty()
	run(t, o, func(t *testing.T, w *world.World) {
		createShared(w)
		c := w.Program("guest").Client
		d := openShared(t, c)
		var mu sync.Mutex
		var seen []wire.ChangeID
		broken := false
		fate(func(m *world.Message) world.Fate {
			mu.Lock()
			defer mu.Unlock()
			var io wire.IO
			switch {
			case m.Kind != wire.KindWrite:
			case !m.Answer && io.Parse(m.Meta) == nil:
				seen = append(seen, io.Once)
			case !broken: // done, and not heard
				broken = true
				return world.Breaks
			}
			return world.Arrives
		})
		write(t, d, 0, 1)
		write(t, d, 0, 1)
		if len(seen) != 3 || seen[0] != seen[1] || seen[0].Seq == 0 || seen[0].Sess == 0 || seen[2].Seq <= seen[0].Seq || seen[2].Low != seen[2].Seq {
			t.Errorf("numbers %+v", seen)
		}
		closeAll(t, c, d)
	})
}

// TestInvariant7SharedChangeOfUnknownOutcomeFails: when all nodes of a group ended nobody knows
// whether a change was done.
func TestInvariant7SharedChangeOfUnknownOutcomeFails(t *testing.T) {
	o, fate := faulty()
	run(t, o, func(t *testing.T, w *world.World) {
		createShared(w)
		c := w.Program("guest").Client
		d := openShared(t, c)
		fate(func(m *world.Message) world.Fate {
			if m.Kind == wire.KindWrite {
				return world.Lost
			}
			return world.Arrives
		})
		done := start(d, writing(0, 1))
		time.Sleep(100 * time.Millisecond)
		w.Blackout()
		fate(nil)
		lost(t, "a write that was under way", <-done)
		write(t, d, 0, 2)
		if err := flush(d); err != nil {
			t.Error(err)
		}
		closeAll(t, c, d)
	})
}

// A shared VDI grows into a group in which one client has nothing. That group alone loses the other
// client's write.
func TestR17SharedFlushFailsForALossInANewGroup(t *testing.T) {
	run(t, world.Options{Copies: 1}, func(t *testing.T, w *world.World) {
		w.Propose(&state.Command{CreateVDI: &state.CreateVDI{Name: "beta", Size: client.ObjectSize, Shared: true}})
		a, b := openShared(t, w.Program("a").Client), openShared(t, w.Program("b").Client)
		w.Propose(&state.Command{ResizeVDI: &state.ResizeVDI{Name: "beta", Size: 1 << 30}})
		w.Pass(time.Second)
		m, index := w.Map(), uint32(1)
		nodeOf := func(index uint32) state.NodeID { return m.Group(m.GroupFor(m.Working("beta"), index)).Primary.Node }
		for nodeOf(index) == nodeOf(0) {
			index++
		}
		fill(t, b, int(index)*client.ObjectSize/client.BlockSize, 1)
		for _, machine := range w.Machines() {
			if machine.Node().Self().Node == nodeOf(index) {
				machine.CutPower()
				machine.Start()
			}
		}
		w.Whole()
		if err := flush(a); !errors.Is(err, syscall.EIO) {
			t.Errorf("the flush over a lost write: %v", err)
		}
		if err := flush(a); err != nil {
			t.Errorf("the next flush: %v", err)
		}
	})
}
