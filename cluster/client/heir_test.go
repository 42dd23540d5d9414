package client_test

import (
	"context"
	"errors"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

func handOver(w *world.World) {
	w.T.Helper()
	w.Propose(&state.Command{HandoverVDI: &state.HandoverVDI{Name: "alpha", For: time.Minute}})
}

// migrating is run with a virtual machine on a source host and one that may take its disk over, by
// nodes and by programs.
func migrating(t *testing.T, o world.Options, f func(t *testing.T, w *world.World, from, to *client.Client)) {
	t.Helper()
	t.Run("nodes", func(t *testing.T) {
		run(t, o, func(t *testing.T, w *world.World) { f(t, w, w.Machine(0).Gateway(), w.Machine(1).Gateway()) })
	})
	t.Run("programs", func(t *testing.T) {
		run(t, o, func(t *testing.T, w *world.World) { f(t, w, w.Program("source").Client, w.Program("target").Client) })
	})
}

func busy(t *testing.T, c *client.Client) {
	t.Helper()
	if _, err := c.Open(context.Background(), "alpha", "", client.OpenOptions{}); !errors.Is(err, syscall.EBUSY) {
		t.Errorf("a second client opens the disk: %v", err)
	}
}

func TestR14HandedOver(t *testing.T) {
	migrating(t, world.Options{}, func(t *testing.T, w *world.World, from, to *client.Client) {
		source := open(t, from, "alpha")
		write(t, source, 0, 1)
		busy(t, to)
		handOver(w)
		target := open(t, to, "alpha")
		busy(t, w.Program("third").Client)
		holds(t, target, 0, 1)
		write(t, source, 0, 2)
		if err := flush(target); err != nil {
			t.Error(err)
		}
		holds(t, target, 0, 2)
		write(t, source, 1, 3)

		write(t, target, 0, 4)
		lost(t, "a late write of the source", do(source, writing(0, 5)))
		lost(t, "a late flush of the source", flush(source))
		holds(t, target, 0, 4)
		holds(t, target, 1, 3)
		if err := source.Close(w.Ctx); err != nil {
			t.Error(err)
		}
		write(t, target, 1, 6)
		if n := len(w.Map().Sessions); n != 1 {
			t.Errorf("%d sessions are left", n)
		}
		closeAll(t, to, target)
	})
}

// The migration fails: the target leaves, and the source never noticed it.
func TestR14HandoverFails(t *testing.T) {
	migrating(t, world.Options{}, func(t *testing.T, w *world.World, from, to *client.Client) {
		source := open(t, from, "alpha")
		write(t, source, 0, 1)
		handOver(w)
		for range 2 {
			target := open(t, to, "alpha")
			holds(t, target, 0, 1)
			if err := target.Close(w.Ctx); err != nil {
				t.Error(err)
			}
			write(t, source, 0, 1)
		}
		w.Until(2*time.Minute, "the handover is over", func() bool { return w.Map().Working("alpha").Handover == nil })
		busy(t, to)
		if n := from.Stats.Renewed.Load() + from.Stats.Fenced.Load(); n != 0 {
			t.Errorf("the source's session was renewed or fenced %d times", n)
		}
		closeAll(t, from, source)
	})
}

// The source ends before the target has written: the target has the disk then, and nobody else
// comes in between.
func TestR14SourceLeavesFirst(t *testing.T) {
	migrating(t, world.Options{}, func(t *testing.T, w *world.World, from, to *client.Client) {
		source := open(t, from, "alpha")
		write(t, source, 0, 1)
		handOver(w)
		target, second := open(t, to, "alpha"), open(t, to, "alpha")
		if err := source.Close(w.Ctx); err != nil {
			t.Error(err)
		}
		busy(t, from)
		w.Until(10*time.Second, "the target has the disk", func() bool {
			ses := w.Map().WriterOf(w.Map().Working("alpha").Vid)
			return ses != nil && ses.Client == to.ID()
		})
		holds(t, target, 0, 1)
		write(t, second, 0, 2)
		holds(t, target, 0, 2)
		closeAll(t, to, target, second)
	})
}

// The source's node is cut off for a while, or its process ends, and the migration has not come to
// its end: the source goes on.
func TestR14SourceReturns(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, w *world.World) {
		source := open(t, w.Machine(0).Gateway(), "alpha")
		write(t, source, 0, 1)
		handOver(w)
		target := open(t, w.Machine(1).Gateway(), "alpha")
		w.Machine(0).Pause()
		w.Until(10*time.Second, "the source's session has lapsed", func() bool { return w.Map().WriterOf(w.Map().Working("alpha").Vid) == nil })
		busy(t, w.Machine(2).Gateway())
		w.Machine(0).Resume()
		write(t, source, 0, 2)
		w.Machine(0).Kill()
		w.Machine(0).Start()
		source = w.Machine(0).Disk("alpha").Disk
		write(t, source, 0, 3)
		holds(t, target, 0, 3)
		write(t, target, 0, 4)
		lost(t, "a late write of the source", do(source, writing(0, 5)))
		holds(t, target, 0, 4)
		closeAll(t, w.Machine(1).Gateway(), target)
	})
}

// The target's node is cut off before it has written, and takes the disk over all the same. Once
// the handover was called off, it cannot.
func TestR14TargetReturns(t *testing.T) {
	for _, calledOff := range []bool{false, true} {
		run(t, world.Options{}, func(t *testing.T, w *world.World) {
			source := open(t, w.Machine(0).Gateway(), "alpha")
			write(t, source, 0, 1)
			handOver(w)
			target := open(t, w.Machine(1).Gateway(), "alpha")
			w.Machine(1).Pause()
			w.Until(10*time.Second, "the target's session has lapsed", func() bool { return w.Map().HeirOf(w.Map().Working("alpha").Vid) == nil })
			if calledOff {
				w.Propose(&state.Command{EndHandover: &state.EndHandover{Name: "alpha"}})
			}
			w.Machine(1).Resume()
			err := do(target, writing(0, 2))
			if !calledOff {
				if err != nil {
					t.Error(err)
				}
				lost(t, "a late write of the source", do(source, writing(0, 3)))
				return
			}
			if !errors.Is(err, syscall.ENOSPC) {
				t.Errorf("the target writes: %v", err)
			}
			holds(t, target, 0, 1)
			write(t, source, 0, 3)
		})
	}
}

// A primary hears late that the disk has changed hands. It takes no write of the source that began
// after the target's first one was done.
func TestR14HandoverReachesEveryPrimary(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, w *world.World) {
		from, to := w.Program("source").Client, w.Program("target").Client
		source := open(t, from, "alpha")
		for i := range 16 {
			write(t, source, i*object/client.BlockSize, 1)
		}
		handOver(w)
		target := open(t, to, "alpha")
		slow := w.Machine(2).Host
		w.Net.Latency(func(a, b string) time.Duration {
			if (a == slow || b == slow) && a != "source" && b != "source" || a != slow && b == "source" {
				return 300 * time.Millisecond
			}
			return 100 * time.Microsecond
		})
		write(t, target, 0, 2)
		for i := range 16 {
			late := start(source, writing(i*object/client.BlockSize, 3))
			if err := <-late; err == nil {
				t.Errorf("object %d takes a write of the source", i)
			}
		}
		w.Net.Latency(func(string, string) time.Duration { return 100 * time.Microsecond })
		closeAll(t, to, target)
	})
}

// A group lost power, and the source has not sent again yet what it had not flushed. The target
// waits for that, with reads and with its first write.
func TestR17HandoverWaitsForLostWrites(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, w *world.World) {
		from, to := w.Program("source").Client, w.Program("target").Client
		source := open(t, from, "alpha")
		write(t, source, 0, 1)
		if err := flush(source); err != nil {
			t.Fatal(err)
		}
		handOver(w)
		target := open(t, to, "alpha")
		fill(t, source, 0, 2)
		w.Net.Pause("source")
		w.Blackout()
		read, wrote := reading(0), start(target, writing(1, 3))
		done := start(target, read)
		time.AfterFunc(3*time.Second, func() { w.Net.Resume("source") })
		if err := <-done; err != nil || read.Data[0] != pattern(client.BlockSize, 2)[0] {
			t.Errorf("the target reads %d: %v", read.Data[0], err)
		}
		if err := <-wrote; err != nil {
			t.Error(err)
		}
		if err := flush(target); err != nil {
			t.Error(err)
		}
		holds(t, target, 0, 2)
		holds(t, target, 1, 3)
		closeAll(t, to, target)
	})
}

// Nothing else changes the map here, so the writer has to report its resending by itself.
func TestR17HeirThatOnlyReadsIsReleased(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, w *world.World) {
		source := open(t, w.Program("source").Client, "alpha")
		handOver(w)
		target := open(t, w.Program("target").Client, "alpha")
		fill(t, source, 0, 2)
		w.Net.Pause("source")
		w.Blackout()
		read := reading(0)
		done := start(target, read)
		w.Pass(6 * time.Second)
		w.Net.Resume("source")
		w.Until(10*time.Second, "the target's read is answered", func() bool { return len(done) > 0 })
		if err := <-done; err != nil || read.Data[0] != pattern(client.BlockSize, 2)[0] {
			t.Errorf("the target reads %d: %v", read.Data[0], err)
		}
	})
}

// A handover remains after a failed migration, and then all hosts lose their power. The source
// starts its guest again at the first try.
func TestOpenAfterAPowerCutDuringAHandover(t *testing.T) {
	for name, hasHeir := range map[string]bool{"without an heir": false, "with an heir": true} {
		t.Run(name, func(t *testing.T) {
			run(t, world.Options{}, func(t *testing.T, w *world.World) {
				source, target := w.Program("source"), w.Program("target")
				open(t, source.Client, "alpha")
				w.Propose(&state.Command{HandoverVDI: &state.HandoverVDI{Name: "alpha", To: []string{"target"}, For: time.Minute}})
				if hasHeir {
					open(t, target.Client, "alpha")
				}
				source.Kill()
				target.Kill()
				w.Blackout()
				write(t, open(t, w.Program("restarted").Client, "alpha"), 0, 1)
			})
		})
	}
}

func TestR17HeirOfACancelledHandoverIsNotHeld(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, w *world.World) {
		source := open(t, w.Program("source").Client, "alpha")
		handOver(w)
		target := open(t, w.Program("target").Client, "alpha")
		w.Propose(&state.Command{EndHandover: &state.EndHandover{Name: "alpha"}})
		fill(t, source, 0, 2)
		w.Blackout()
		done := start(target, reading(0))
		w.Until(10*time.Second, "the target's read is answered", func() bool { return len(done) > 0 })
	})
}

// The writer's session has expired, so the cluster does not wait for its unflushed writes.
func TestR17HeirIsToldWhatAWriterThatWasCutOffHasLost(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, w *world.World) {
		source := open(t, w.Program("source").Client, "alpha")
		handOver(w)
		target := open(t, w.Program("target").Client, "alpha")
		fill(t, source, 0, 2)
		w.Net.Pause("source")
		w.Until(time.Minute, "its session has expired", func() bool { return w.Map().WriterOf(source.Vid()) == nil })
		w.Blackout()
		w.Whole()
		write(t, target, 1, 3)
		if err := flush(target); !errors.Is(err, syscall.EIO) {
			t.Errorf("the flush over a lost write: %v", err)
		}
		if ses := w.Map().WriterOf(target.Vid()); ses == nil || ses.ID != target.Session() {
			t.Errorf("the disk has session %d, and its writer is %+v", target.Session(), ses)
		}
		w.Net.Resume("source")
	})
}
