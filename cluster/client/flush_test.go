package client_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

func TestFlushGoesToDirtyGroupsOnly(t *testing.T) {
	each(t, world.Options{}, func(t *testing.T, w *world.World, c *client.Client) {
		d := open(t, c, "alpha")
		flushed := func() int64 {
			t.Helper()
			before := c.Stats.FlushedGroup.Load()
			if err := flush(d); err != nil {
				t.Fatal(err)
			}
			if n := c.Stats.Retained.Load(); n != 0 {
				t.Errorf("%d bytes retained after the flush", n)
			}
			return c.Stats.FlushedGroup.Load() - before
		}
		if n := flushed(); n < 8 { // the first covers predecessors, in 16 objects of 16 groups
			t.Errorf("%d groups flushed at first", n)
		}
		if n := flushed(); n != 0 {
			t.Errorf("%d groups flushed for nothing", n)
		}
		for range 3 {
			write(t, d, 1, 1)
		}
		if n := c.Stats.Retained.Load(); n < 3*4096 {
			t.Errorf("%d bytes retained", n)
		}
		if n := flushed(); n != 1 {
			t.Errorf("%d groups flushed, of one that was written", n)
		}
		closeAll(t, c, d)
	})
}

// TestR17FirstFlushCoversPredecessors: a client dies with writes that were not flushed. The next
// one's first flush makes them durable; one that fails does not count.
func TestR17FirstFlushCoversPredecessors(t *testing.T) {
	o, fate := faulty()
	run(t, o, func(t *testing.T, w *world.World) {
		const step = client.ObjectSize / client.BlockSize
		first := w.Program("first")
		d := open(t, first.Client, "alpha")
		for i := range 16 {
			fill(t, d, i*step, byte(i))
		}
		first.Kill()
		w.Propose(&state.Command{Unlock: &state.Unlock{Name: "alpha"}})
		guest := w.Program("guest")
		d = open(t, guest.Client, "alpha")
		fate(refusing(wire.StatusFailed, isFlush))
		lost(t, "flush", flush(d))
		fate(nil)
		before := guest.Stats.FlushedGroup.Load()
		if err := flush(d); err != nil {
			t.Fatal(err)
		}
		if n := guest.Stats.FlushedGroup.Load() - before; n < 8 {
			t.Errorf("%d groups flushed after a first flush that failed", n)
		}
		guest.Kill()
		w.Blackout()
		heir := w.Program("heir").Disk("alpha")
		for i := range 16 {
			holds(t, heir.Disk, i*step, byte(i))
		}
	})
}

func TestConcurrentFlushesShare(t *testing.T) {
	o, fate := faulty()
	run(t, o, func(t *testing.T, w *world.World) {
		c := w.Program("guest").Client
		d := open(t, c, "alpha")
		flush(d) // the first one covers predecessors
		first := c.Stats.FlushedGroup.Load()
		fate(refusing(wire.StatusBusy, isFlush))
		write(t, d, 0, 1)
		var list []chan error
		for range 50 {
			list = append(list, start(d, &client.Op{Kind: wire.KindFlush}))
		}
		time.Sleep(10 * time.Millisecond)
		fate(nil)
		for _, done := range list {
			if err := <-done; err != nil {
				t.Fatal(err)
			}
		}
		if n := c.Stats.FlushedGroup.Load() - first; n != 1 {
			t.Errorf("%d flushes of groups", n)
		}
		closeAll(t, c, d)
	})
}

// TestR17SecondResumeDuringResending: two power cuts, the second while what the first took is being
// sent again.
func TestR17SecondResumeDuringResending(t *testing.T) {
	o, fate := faulty()
	o.Groups = 1
	run(t, o, func(t *testing.T, w *world.World) {
		c := w.Program("guest").Client
		d := open(t, c, "alpha")
		fill(t, d, 40, 0)
		var n atomic.Int32
		fate(refusing(wire.StatusBusy, func(m *world.Message) bool {
			return m.Flags&wire.FlagAgain != 0 && n.Add(1) > 10
		}))
		for cuts := 0; c.Stats.Resent.Load() <= 10; cuts++ { // one may take nothing
			if cuts == 20 {
				t.Fatal("no power cut took anything")
			}
			for i := range 40 {
				write(t, d, i, byte(i))
			}
			w.Blackout()
			time.Sleep(10 * time.Second)
		}
		w.Kill(world.Power)
		fate(nil)
		w.Blackout()
		for i := range 40 {
			holds(t, d, i, byte(i))
		}
		closeAll(t, c, d)
	})
}

func TestR17WhatCannotBeSentAgainFailsReadsAndTheNextFlush(t *testing.T) {
	o, fate := faulty()
	run(t, o, func(t *testing.T, w *world.World) {
		c := w.Program("guest").Client
		d := open(t, c, "alpha")
		loseBlock(t, w, fate, d)
		lost(t, "read of lost bytes", do(d, reading(0)))
		holds(t, d, 1, 2)
		lost(t, "flush over lost bytes", flush(d))
		write(t, d, 0, 3)
		holds(t, d, 0, 3)
		if err := flush(d); err != nil {
			t.Error(err)
		}
		closeAll(t, c, d)
	})
}

// loseBlock writes blocks 0 and 1, and has the cluster lose the first with its power, and have no
// space for it when it is sent again.
func loseBlock(t *testing.T, w *world.World, fate func(func(*world.Message) world.Fate), d *client.Disk) {
	t.Helper()
	fill(t, d, 0, 1)
	write(t, d, 1, 2)
	var refused atomic.Bool
	fate(refusing(wire.StatusFailed, func(m *world.Message) bool {
		// The client may reach another node sooner than the restarted primary, and relay (R18).
		request := wire.Relay{Kind: m.Kind, Meta: m.Meta}
		if m.Kind == wire.KindRelay && request.Parse(m.Meta) != nil {
			return false
		}
		var io wire.IO
		mine := request.Kind == wire.KindWrite && m.Flags&wire.FlagAgain != 0 && io.Parse(request.Meta) == nil && io.Off == 0
		if mine {
			refused.Store(true)
		}
		return mine
	}))
	w.Blackout()
	w.Until(time.Minute, "the write is sent again", refused.Load)
	fate(nil)
}

func TestR17RelayedResendCanFail(t *testing.T) {
	o, fate := faulty()
	run(t, o, func(t *testing.T, w *world.World) {
		c := w.Program("guest").Client
		d := open(t, c, "alpha")
		m := w.Map()
		primary := m.Node(m.Group(m.GroupFor(m.Working("alpha"), 0)).Primary.Node)
		w.Net.Cut("guest", strings.TrimSuffix(primary.Addr, world.Port))
		loseBlock(t, w, fate, d)
		if c.Stats.Relays.Load() == 0 {
			t.Error("nothing was relayed")
		}
		lost(t, "close over lost bytes", d.Close(w.Ctx))
	})
}

func TestFUANeedsNoRetention(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, w *world.World) {
		c := w.Program("guest").Client
		d := open(t, c, "alpha")
		fill(t, d, 0, 1)
		op := writing(0, 2)
		op.FUA = true
		if err := do(d, op); err != nil {
			t.Fatal(err)
		}
		if n := c.Stats.Retained.Load(); n != 0 {
			t.Fatalf("%d bytes retained", n)
		}
		w.Blackout()
		holds(t, d, 0, 2)
		closeAll(t, c, d)
	})
}

func TestRetentionIsBounded(t *testing.T) {
	run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
		const bound, size, depth = 1 << 20, 8192, 32
		c := w.ProgramWith("guest", func(cfg *client.Config) { cfg.RetainBytesMax = bound }).Client
		d := open(t, c, "alpha")
		var list []chan error
		most := int64(0)
		for i := range 1024 {
			list = append(list, start(d, &client.Op{Kind: wire.KindWrite, Off: uint64(i%512) * size, Len: size, Data: pattern(size, byte(i))}))
			most = max(most, c.Stats.Retained.Load())
			if len(list) == depth {
				if err := <-list[0]; err != nil {
					t.Fatal(err)
				}
				list = list[1:]
			}
		}
		for _, done := range list {
			if err := <-done; err != nil {
				t.Fatal(err)
			}
		}
		if most < bound/2 || most > 2*bound+depth*2*size { // what was under way comes on top
			t.Errorf("%d bytes retained at most", most)
		}
		if c.Stats.SelfFlushes.Load() == 0 {
			t.Error("never flushed by itself")
		}
		closeAll(t, c, d)
	})
}

// TestThrottledWritesGoOnWhenOthersMadeRoom: what another session flushed makes room before the
// tender has looked.
func TestThrottledWritesGoOnWhenOthersMadeRoom(t *testing.T) {
	const bound = 64 << 20
	scripted(t, func(t *testing.T, s *script, c *client.Client, d *client.Disk) {
		write(t, d, 0, 1)
		synctest.Wait() // a look of the tender's that is under way would not be held
		release := c.HoldTender()
		c.RetainForOthers(2 * bound)
		done := start(d, writing(0, 2))
		if n := c.Stats.Throttled.Load(); n != 1 {
			t.Errorf("%d writes wait", n)
		}
		c.RetainForOthers(-2 * bound)
		release()
		time.Sleep(time.Minute)
		select {
		case err := <-done:
			if err != nil {
				t.Error(err)
			}
		default:
			t.Fatal("a write waits for ever")
		}
	})
}

// TestR17NoFlushSucceedsInADeadSession: flushes wait for a group, one of them for the round of
// another, when the session is taken away. What they should have made durable is no longer kept,
// and must not count as clean.
func TestR17NoFlushSucceedsInADeadSession(t *testing.T) {
	scripted(t, func(t *testing.T, s *script, c *client.Client, d *client.Disk) {
		write(t, d, 0, 1)
		s.on(func(r *wire.Request) time.Duration {
			r.Status = wire.StatusBehind
			return 0
		})
		var list []chan error
		for range 3 {
			list = append(list, start(d, &client.Op{Kind: wire.KindFlush}))
		}
		time.Sleep(time.Second)
		s.Propose(t.Context(), &state.Command{Unlock: &state.Unlock{Name: "alpha"}})
		synctest.Wait()
		for _, done := range list {
			lost(t, "flush of a session that was taken away", <-done)
		}
		// One that was let in just before, and comes to it just after.
		done := make(chan error, 1)
		op := &client.Op{Kind: wire.KindFlush, Done: func(op *client.Op, _ *wire.Batch) { done <- op.Err }}
		var b wire.Batch
		d.FlushAdmitted(op, &b)
		b.End()
		lost(t, "flush that was let in before", <-done)
	})
}
