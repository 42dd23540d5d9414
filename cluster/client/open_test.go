package client_test

import (
	"context"
	"errors"
	"io/fs"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

func TestR14OneSessionPerProcess(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, w *world.World) {
		a, b := w.Program("guest").Client, w.Machine(1).Gateway()
		d1, d2 := open(t, a, "alpha"), open(t, a, "alpha")
		sessions(t, w, 1)
		if _, err := b.Open(w.Ctx, "alpha", "", client.OpenOptions{}); !errors.Is(err, syscall.EBUSY) {
			t.Errorf("opened twice: %v", err)
		}
		if _, err := b.Open(w.Ctx, "beta", "", client.OpenOptions{}); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("opened what is not there: %v", err)
		}
		r, err := b.Open(w.Ctx, "alpha", "", client.OpenOptions{ReadOnly: true})
		if err != nil {
			t.Fatal(err)
		}
		if err := do(r, writing(0, 1)); !errors.Is(err, syscall.EROFS) {
			t.Errorf("written through a reader: %v", err)
		}
		write(t, d1, 0, 1)
		holds(t, d2, 0, 1)
		holds(t, r, 0, 1)
		d1.Close(w.Ctx)
		write(t, d2, 0, 2)
		closeAll(t, a, d2)
		sessions(t, w, 0)
		d3 := open(t, b, "alpha")
		holds(t, d3, 0, 2)
		closeAll(t, b, r, d3)
	})
}

func TestR14FencedIsDead(t *testing.T) {
	each(t, world.Options{}, func(t *testing.T, w *world.World, c *client.Client) {
		d := open(t, c, "alpha")
		write(t, d, 0, 1)
		unlock(w)
		w.Until(time.Second, "every primary has the new map", w.Agree)
		lost(t, "a fenced write", do(d, writing(0, 2)))
		lost(t, "a fenced flush", flush(d))
		d.Close(w.Ctx)
		d = open(t, c, "alpha")
		holds(t, d, 0, 1)
		closeAll(t, c, d)
	})
}

// TestR17SameSessionAgain: what a client left unflushed is covered by the first flush also when it
// gets the very session it had, which is the VDI's first.
func TestR17SameSessionAgain(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, w *world.World) {
		one := func(cfg *client.Config) { cfg.ID = "one" }
		first := w.ProgramWith("first", one)
		maps := &stoppable{} // a client that sees the other's session ends it: it is left over
		second := w.ProgramWith("second", func(cfg *client.Config) {
			one(cfg)
			maps.Maps, cfg.Maps = cfg.Maps, maps
			propose := cfg.Propose
			cfg.Propose = func(ctx context.Context, cmd *state.Command) (state.Result, error) {
				defer maps.goOn()
				return propose(ctx, cmd)
			}
		})
		maps.stop()
		fill(t, open(t, first.Client, "alpha"), 0, 1)
		first.Kill() // raft is not told
		d := open(t, second.Client, "alpha")
		if ses := w.Map().Sessions; len(ses) != 1 || ses[0].Gen != 1 {
			t.Fatalf("not the same session: %+v", ses)
		}
		if err := flush(d); err != nil {
			t.Fatal(err)
		}
		if n := second.Stats.FlushedGroup.Load(); n < 8 { // 16 objects in 16 groups
			t.Errorf("%d groups flushed", n)
		}
		second.Kill()
		w.Blackout()
		holds(t, w.Program("heir").Disk("alpha").Disk, 0, 1)
	})
}

// TestR14SessionEndsAlsoWithoutTimeLeft: the time of whoever closes bounds the flush, not the word
// to raft.
func TestR14SessionEndsAlsoWithoutTimeLeft(t *testing.T) {
	each(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World, c *client.Client) {
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		if err := open(t, c, "alpha").Close(ctx); err != nil {
			t.Error(err)
		}
		sessions(t, w, 0)
	})
}

// alone is a cluster with one copy of everything: who cuts the power of a machine takes its groups
// out of service, and what was not flushed of them away.
var alone = world.Options{Copies: 1}

// stuck opens and writes a block of alpha, and closes it while that block's only node has no power.
// The node isn't the first.
func stuck(t *testing.T, w *world.World, c *client.Client) (block int, at *world.Machine) {
	t.Helper()
	d := open(t, c, "alpha")
	block, at = elsewhere(w, "alpha")
	fill(t, d, block, 1)
	w.Kill(world.Power, at)
	began := time.Now()
	if err := d.Close(context.Background()); err == nil || time.Since(began) > 20*time.Second {
		t.Fatalf("closed without a flush: %v after %s", err, time.Since(began))
	}
	return block, at
}

// elsewhere is a block of a VDI, and the machine that is its primary, which isn't the first.
func elsewhere(w *world.World, name string) (block int, at *world.Machine) {
	for i := uint32(0); ; i++ {
		m := w.Map()
		self := m.Group(m.GroupFor(m.Working(name), i)).Primary
		for _, x := range w.Machines()[1:] {
			if x.Node().Self() == self {
				return int(i) * (client.ObjectSize / client.BlockSize), x
			}
		}
	}
}

// TestR17RetainedOutlivesTheLastClose: a VM's connections end while a group is out of service,
// which resumes without what it had not flushed.
func TestR17RetainedOutlivesTheLastClose(t *testing.T) {
	tier.Slow(t)
	each(t, alone, func(t *testing.T, w *world.World, c *client.Client) {
		block, at := stuck(t, w, c)
		open(t, c, "alpha").Close(w.Ctx) // and once more
		d := open(t, c, "alpha")
		at.Start()
		holds(t, d, block, 1)
		if err := flush(d); err != nil {
			t.Error(err)
		}
		again := c.Stats.Resent.Load()
		w.Kill(world.Power, at)
		at.Start()
		holds(t, d, block, 1)
		if n := c.Stats.Resent.Load(); again == 0 || n != again {
			t.Errorf("%d writes sent again, and after the flush %d", again, n-again)
		}
		time.Sleep(30 * time.Second)
		write(t, d, block, 2) // it is still ours
		closeAll(t, c, d)
	})
}

// TestR17LastFlushGoesOnAfterTheLastClose: the session ends by itself, with everything durable.
func TestR17LastFlushGoesOnAfterTheLastClose(t *testing.T) {
	tier.Slow(t)
	each(t, alone, func(t *testing.T, w *world.World, c *client.Client) {
		block, at := stuck(t, w, c)
		time.Sleep(30 * time.Second)
		sessions(t, w, 1)
		at.Start()
		time.Sleep(30 * time.Second)
		sessions(t, w, 0)
		if c.Stats.Sessions.Load() != 0 || c.Stats.Retained.Load() != 0 {
			t.Errorf("%d sessions here, %d bytes kept", c.Stats.Sessions.Load(), c.Stats.Retained.Load())
		}
		w.Kill(world.Power, at)
		at.Start()
		holds(t, w.Program("heir").Disk("alpha").Disk, block, 1)
	})
}

// TestR14UnlockEndsWhatLingers: a session that nobody uses does not keep others out for ever.
func TestR14UnlockEndsWhatLingers(t *testing.T) {
	each(t, alone, func(t *testing.T, w *world.World, c *client.Client) {
		stuck(t, w, c)
		unlock(w)
		time.Sleep(10 * time.Second)
		if c.Stats.Sessions.Load() != 0 || c.Stats.Retained.Load() != 0 {
			t.Errorf("%d sessions are left, %d bytes kept", c.Stats.Sessions.Load(), c.Stats.Retained.Load())
		}
		other := w.Program("other").Client
		closeAll(t, other, open(t, other, "alpha"))
	})
}

// TestR17CloseFailsWhereTheFlushDoes: not only silence keeps a session.
func TestR17CloseFailsWhereTheFlushDoes(t *testing.T) {
	o, fate := faulty()
	run(t, o, func(t *testing.T, w *world.World) {
		c := w.Program("guest").Client
		d := open(t, c, "alpha")
		fill(t, d, 0, 1)
		fate(refusing(wire.StatusFailed, isFlush))
		if err := d.Close(w.Ctx); err == nil {
			t.Error("closed without a flush")
		}
		d = open(t, c, "alpha")
		w.Blackout()
		holds(t, d, 0, 1)
		fate(nil)
		closeAll(t, c, d)
	})
}

// TestR17WhatIsLostIsToldToTheNextSession: a VM's connections end before it has heard, and it
// connects again. It may be that one more opening was given up, and was granted all the same.
func TestR17WhatIsLostIsToldToTheNextSession(t *testing.T) {
	for _, givenUp := range []bool{false, true} {
		o, fate := faulty()
		run(t, o, func(t *testing.T, w *world.World) {
			mute := false
			c := proposer(w, "guest", func(ctx context.Context, cmd *state.Command, next proposing) (state.Result, error) {
				if cmd.OpenSess != nil && mute {
					return unheard(ctx, cmd, next)
				}
				return next(ctx, cmd)
			})
			d := open(t, c, "alpha")
			loseBlock(t, w, fate, d)
			holds(t, d, 1, 2)
			lost(t, "close over lost bytes", d.Close(w.Ctx))
			sessions(t, w, 0)
			if givenUp {
				mute = true
				ctx, cancel := context.WithTimeout(w.Ctx, 3*time.Second)
				defer cancel()
				if _, err := c.Open(ctx, "alpha", "", client.OpenOptions{}); err == nil {
					t.Error("opened")
				}
				mute = false
			}
			d = open(t, c, "alpha")
			lost(t, "read of lost bytes", do(d, reading(0)))
			lost(t, "flush over lost bytes", flush(d))
			write(t, d, 0, 2)
			if err := flush(d); err != nil {
				t.Error(err)
			}
			closeAll(t, c, d)
		})
	}
}

// TestR14OpenGivenUp: a VDI is opened while the outcome is not heard in time; the NBD client gives
// up. The command was decided all the same.
func TestR14OpenGivenUp(t *testing.T) {
	run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
		opens := 0
		c := proposer(w, "guest", func(ctx context.Context, cmd *state.Command, next proposing) (state.Result, error) {
			if cmd.OpenSess != nil {
				if opens++; opens == 1 {
					return unheard(ctx, cmd, next)
				}
			}
			return next(ctx, cmd)
		})
		ctx, cancel := context.WithTimeout(w.Ctx, 3*time.Second)
		defer cancel()
		if _, err := c.Open(ctx, "alpha", "", client.OpenOptions{}); err == nil {
			t.Error("opened")
		}
		time.Sleep(10 * time.Second)
		sessions(t, w, 0)
		open(t, w.Machine(0).Gateway(), "alpha") // the VM is started elsewhere
	})
}

// TestAnOpeningThatIsGivenUpFailsNobodyElse: who waits for another's opening is not told that the
// other's time was over.
func TestAnOpeningThatIsGivenUpFailsNobodyElse(t *testing.T) {
	run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
		var tries atomic.Int32
		c := proposer(w, "guest", func(ctx context.Context, cmd *state.Command, next proposing) (state.Result, error) {
			if tries.Add(1) == 1 {
				<-ctx.Done()
				return state.Result{}, ctx.Err()
			}
			return next(ctx, cmd)
		})
		hasty, cancel := context.WithTimeout(w.Ctx, time.Second)
		defer cancel()
		failed := make(chan error, 1)
		go func() {
			_, err := c.Open(hasty, "alpha", "", client.OpenOptions{})
			failed <- err
		}()
		synctest.Wait() // he has begun
		d := open(t, c, "alpha")
		if err := <-failed; !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the hasty one: %v", err)
		}
		closeAll(t, c, d)
	})
}

// TestR14FailsAfterClose is for the race detector: an opening, or the ending of a session, waits
// for the cluster; the Client is closed; it fails then, and begins to take back what may have been
// granted, or to try again, for which nobody waits.
func TestR14FailsAfterClose(t *testing.T) {
	s := newScript(t)
	for _, closing := range []bool{false, true} {
		for i := range 200 {
			in, out := make(chan struct{}), make(chan struct{})
			var first sync.Once
			c := s.client(t, func(cfg *client.Config) {
				cfg.Propose = func(ctx context.Context, cmd *state.Command) (state.Result, error) {
					if closing && cmd.CloseSess == nil {
						return s.Propose(ctx, cmd)
					}
					first.Do(func() { close(in); <-out })
					return state.Result{}, errCutOff
				}
			})
			var wg sync.WaitGroup
			if closing {
				d := open(t, c, "alpha")
				wg.Go(func() { d.Close(context.Background()) })
			} else {
				wg.Go(func() { c.Open(context.Background(), "alpha", "", client.OpenOptions{}) })
			}
			<-in
			wg.Go(func() { time.Sleep(time.Duration(i) * time.Microsecond); close(out) })
			c.Close()
			wg.Wait()
			if closing {
				s.Propose(context.Background(), &state.Command{CloseSess: &state.CloseSess{ID: s.Map().Sessions[0].ID}})
			}
		}
	}
}

// TestOpenAtNodeThatStarts: its first guests may be there before its lease.
func TestOpenAtNodeThatStarts(t *testing.T) {
	run(t, world.Options{Nodes: 3}, func(t *testing.T, w *world.World) {
		x := w.Machines()[1]
		x.Kill()
		time.Sleep(5 * time.Second)
		x.Start()
		for range 3 {
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			defer cancel()
			d, err := x.Gateway().Open(ctx, "alpha", "", client.OpenOptions{})
			if err != nil {
				t.Fatal(err)
			}
			d.Close(ctx)
		}
	})
}
