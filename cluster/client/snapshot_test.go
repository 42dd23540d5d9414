package client_test

import (
	"errors"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// closing begins a snapshot of alpha, which can't end before another machine than the first and
// that one goes on.
func closing(w *world.World, tag string, at *world.Machine) (goOn func()) {
	w.T.Helper()
	for _, m := range w.Machines()[1:] {
		if m != at {
			m.Pause()
			goOn = m.Resume
		}
	}
	r := w.Propose(&state.Command{CloseVDI: &state.CloseVDI{Name: "alpha", Tag: tag}})
	w.Until(time.Minute, "the primary knows", func() bool { return at.Node().Map().Index >= r.Index })
	return goOn
}

// snapshot opens one of alpha once it is there.
func snapshot(t *testing.T, w *world.World, c *client.Client, tag string) *client.Disk {
	t.Helper()
	w.Until(time.Minute, "snapshot "+tag, func() bool {
		v, err := c.Map().Lookup("alpha", tag)
		return err == nil && v.State == state.Frozen
	})
	d, err := c.Open(w.Ctx, "alpha", tag, client.OpenOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func TestR22SnapshotIsFollowed(t *testing.T) {
	each(t, alone, func(t *testing.T, w *world.World, c *client.Client) {
		d := open(t, c, "alpha")
		block, at := elsewhere(w, "alpha")
		write(t, d, block, 1)
		vid := d.Vid()
		goOn := closing(w, "t", at)
		done := start(d, writing(block, 2))
		time.Sleep(time.Second)
		if len(done) > 0 {
			t.Error("written while a snapshot is taken")
		}
		goOn()
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		if d.Vid() == vid {
			t.Error("still at the frozen vid")
		}
		s := snapshot(t, w, c, "t")
		if s.Vid() != vid || !s.ReadOnly() {
			t.Errorf("the snapshot is %06x", s.Vid())
		}
		holds(t, s, block, 1)
		if err := do(s, writing(block, 1)); !errors.Is(err, syscall.EROFS) {
			t.Errorf("a snapshot was written: %v", err)
		}
		// a map that comes in the moment of opening does not take the reader on to what the
		// name means now
		for range 50 {
			c.Refollow()
			x, err := c.Open(w.Ctx, "alpha", "t", client.OpenOptions{})
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(100 * time.Millisecond)
			if x.Vid() != vid {
				t.Fatalf("the snapshot became %06x", x.Vid())
			}
			if err := x.Close(w.Ctx); err != nil {
				t.Fatal(err)
			}
		}
		closeAll(t, c, s, d)
	})
}

// TestR22LostWritesComeBeforeTheSnapshot: what was answered before a snapshot began, and lost with
// its node's power, is sent again and durable before the vid is frozen, while new writes wait. The
// power goes before the snapshot is asked for, or while it is taken.
func TestR22LostWritesComeBeforeTheSnapshot(t *testing.T) {
	tier.Slow(t)
	for _, before := range []bool{true, false} {
		o, fate := faulty()
		o.Copies = 1
		run(t, o, func(t *testing.T, w *world.World) {
			c := w.Program("guest").Client
			d := open(t, c, "alpha")
			block, at := elsewhere(w, "alpha")
			fill(t, d, block, 1)
			fate(func(m *world.Message) world.Fate {
				if m.Kind == wire.KindWrite && !m.Answer && m.Flags&wire.FlagAgain != 0 {
					return world.Fate(2 * time.Second)
				}
				return world.Arrives
			})
			if before {
				w.Kill(world.Power, at)
				w.Propose(&state.Command{CloseVDI: &state.CloseVDI{Name: "alpha", Tag: "t"}})
				at.Start()
			} else {
				at.Disturb(func(op, _ string) error {
					// or it has all that a snapshot needs on its disk before its power goes
					if op == "sync" {
						time.Sleep(time.Minute)
					}
					return nil
				})
				goOn := closing(w, "t", at)
				w.Kill(world.Power, at)
				at.Disturb(nil)
				at.Start()
				goOn()
			}
			done := start(d, writing(block+1, 2))
			s := snapshot(t, w, c, "t")
			if err := <-done; err != nil {
				t.Error(err)
			}
			fate(nil)
			if c.Stats.Resent.Load() == 0 {
				t.Error("nothing was lost: the test shows nothing")
			}
			w.Kill(world.Power, at)
			at.Start()
			holds(t, s, block, 1)
			op := reading(block + 1)
			if err := do(s, op); err != nil || op.Data[1] != 0 {
				t.Errorf("a new write is in the snapshot (%v)", err)
			}
			holds(t, d, block, 1)
			holds(t, d, block+1, 2)
			closeAll(t, c, s, d)
		})
	}
}

// TestR22SnapshotWhileLapsed: a snapshot that was taken while nobody held the VDI lacks what a
// group lost; sending that again would have it come into the disk behind it, so it counts as lost.
func TestR22SnapshotWhileLapsed(t *testing.T) {
	run(t, alone, func(t *testing.T, w *world.World) {
		c, maps := follower(w, "guest")
		d := open(t, c, "alpha")
		block, at := elsewhere(w, "alpha")
		cut := func() {
			w.Kill(world.Power, at)
			at.Start()
			w.Until(time.Minute, "it is back", w.WholeNow)
		}
		fill(t, d, block, 1)
		vid := d.Vid()
		maps.stop()
		cut()
		lapse(w)
		w.Snapshot("alpha", "t")
		maps.goOn()
		lost(t, "a read of what a snapshot lacks", do(d, reading(block)))
		lost(t, "a flush of what a snapshot lacks", flush(d))
		if d.Vid() == vid || c.Stats.Renewed.Load() == 0 {
			t.Errorf("at vid %06x, renewed %d times", d.Vid(), c.Stats.Renewed.Load())
		}
		fill(t, d, block, 2)
		cut() // since the snapshot: sent again
		holds(t, d, block, 2)
		maps.stop()
		cut()
		cut() // of these only the second's index is known
		maps.goOn()
		holds(t, d, block, 2)
		if c.Stats.Resent.Load() < 2 {
			t.Errorf("%d writes sent again", c.Stats.Resent.Load())
		}
		closeAll(t, c, d)
	})
}
