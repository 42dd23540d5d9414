package client_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// lines is a log to look at.
type lines struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lines) take() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.b.Reset()
	return l.b.String()
}

// says checks that the log has one line more, with these words.
func (l *lines) says(t *testing.T, words ...string) {
	t.Helper()
	got := l.take()
	if n := strings.Count(got, "\n"); n != 1 {
		t.Errorf("%d lines, not one with %q: %s", n, words, got)
	}
	for _, w := range words {
		if !strings.Contains(got, w) {
			t.Errorf("no %q in %s", w, got)
		}
	}
}

// logging is a program that goes through no other node, and its client's log.
func logging(w *world.World) (*client.Client, *lines) {
	l := &lines{}
	return w.ProgramWith("guest", func(cfg *client.Config) {
		cfg.Logger, cfg.RelayAfter = slog.New(slog.NewTextHandler(l, nil)), time.Hour
	}).Client, l
}

// waitsFor checks that one write waits, and for what.
func waitsFor(t *testing.T, c *client.Client, why wire.Reason) *wire.Wait {
	t.Helper()
	list := c.Waits()
	if len(list) != 1 || list[0].For != why || list[0].Writes != 1 {
		t.Fatalf("waits: %+v, not one write for %v", list, why)
	}
	return list[0]
}

// TestWaitsAreSaid: requests that wait are in the log once, with why and what to do; again when a
// minute has gone; and when they go on.
func TestWaitsAreSaid(t *testing.T) {
	run(t, alone, func(t *testing.T, w *world.World) {
		c, log := logging(w)
		d := open(t, c, "alpha")
		block, at := elsewhere(w, "alpha")
		at.Kill()
		id := w.Map().GroupFor(w.Map().Working("alpha"), uint32(block*client.BlockSize/client.ObjectSize))
		w.Until(time.Minute, "the group has no primary", func() bool { return c.Map().Group(id).Primary.Node == state.NoNode })
		log.take()
		done := start(d, writing(block, 1))
		time.Sleep(4 * time.Second)
		if got := log.take(); got != "" {
			t.Errorf("said too early: %s", got)
		}
		time.Sleep(5 * time.Second)
		if w := c.Waits(); len(w) != 0 {
			t.Errorf("after 9 s: %+v", w[0])
		}
		log.says(t, "requests wait", "no node with a complete copy of group", "start node", "for=5s")
		time.Sleep(time.Minute)
		log.says(t, "requests wait")
		if x := waitsFor(t, c, wire.ForPrimary); len(x.Groups) != 1 || x.Groups[0] != uint32(id) || x.Longest.Round(time.Second) != 69*time.Second {
			t.Errorf("%+v", x)
		}
		at.Start()
		if err := <-done; err != nil {
			t.Error(err)
		}
		time.Sleep(time.Second)
		log.says(t, "requests resumed", "waited=1m")
		closeAll(t, c, d)
	})
}

// TestWaitsForAConnection: requests for a node that cannot be connected to are in the log too, and
// among the waits.
func TestWaitsForAConnection(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, w *world.World) {
		c, log := logging(w)
		d := open(t, c, "alpha")
		block, at := elsewhere(w, "alpha")
		write(t, d, block, 1)
		cutOff(w, at)
		var gone, other atomic.Bool
		op := writing(block, 2)
		op.Gone = &gone
		done := start(d, op)
		time.Sleep(11 * time.Second)
		if x := waitsFor(t, c, wire.ForAnswer); x.Vid != d.Vid() {
			t.Errorf("%+v", x)
		}
		log.says(t, "requests wait", at.Host+world.Port+") does not answer")
		if list := d.Waiting(&gone); len(list) != 1 || !strings.Contains(list[0], fmt.Sprintf("at %d+4096, group", op.Off%client.ObjectSize)) {
			t.Errorf("%q", list)
		}
		if list := d.Waiting(&other); len(list) != 0 {
			t.Errorf("of somebody else: %q", list)
		}
		w.Net.HealAll()
		if err := <-done; err != nil {
			t.Error(err)
		}
		closeAll(t, c, d)
	})
}

// TestWaitsForWhatIsSentAgain: a request waits until acknowledged writes were sent again.
func TestWaitsForWhatIsSentAgain(t *testing.T) {
	scripted(t, func(t *testing.T, s *script, c *client.Client, d *client.Disk) {
		write(t, d, 0, 1)
		s.edit(func(g *state.Group) { g.Resumes++ })
		done := start(d, writing(0, 2))
		time.Sleep(11 * time.Second)
		waitsFor(t, c, wire.ForResent)
		s.edit(func(g *state.Group) { g.RecoveredAt = g.Resumes })
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// TestWaitsForCopies: a primary keeps a write, since too few copies are in sync there.
func TestWaitsForCopies(t *testing.T) {
	run(t, world.Options{Nodes: 5, MinCopies: 2, Setup: world.Witnesses("n0", "n1")}, func(t *testing.T, w *world.World) {
		c, log := logging(w)
		d := open(t, c, "alpha")
		write(t, d, 0, 1)
		m := w.Map()
		g := m.Group(m.GroupFor(m.Working("alpha"), 0))
		var others []*world.Machine
		for _, x := range w.Machines() {
			if self := x.Node().Self(); self != g.Primary && slices.Contains(g.InSync, self) {
				others = append(others, x)
			}
		}
		w.Kill(world.Kill, others...)
		log.take()
		done := start(d, writing(0, 2))
		time.Sleep(10 * time.Second)
		log.says(t, "requests wait", "wait until 2 copies are in sync")
		others[0].Start()
		if err := <-done; err != nil {
			t.Error(err)
		}
		closeAll(t, c, d)
	})
}

// TestWaitsInAQueue: a node whose link is only full is not said to be silent.
func TestWaitsInAQueue(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, w *world.World) {
		c, log := logging(w)
		d := open(t, c, "alpha")
		for _, m := range w.Machines() {
			w.Net.Slow(m.Host, 512<<10)
		}
		var all sync.WaitGroup
		for i := range uint64(48) {
			all.Go(func() {
				if err := <-start(d, &client.Op{Kind: wire.KindWrite, Off: i << 16, Len: 1 << 16, Data: bytes.Repeat([]byte{1}, 1<<16)}); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		log.says(t, "requests wait", "answers other requests")
		closeAll(t, c, d)
	})
}
