package world

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// TestTwoOfThreeReturn: all nodes end together, and one never comes back. The others have every
// write, so they serve at once, whichever is missing and however they ended.
func TestTwoOfThreeReturn(t *testing.T) {
	ends := map[string]func(w *World){
		"stopped": func(w *World) {
			// one after the other, as a person, or a machine's shutdown, does it
			for _, m := range w.Machines() {
				if err := m.Stop(); err != nil {
					w.T.Errorf("stop %s: %v", m.Host, err)
				}
			}
		},
		"shut down": func(w *World) {
			if err := w.Machine(0).Admin().Shutdown(w.Ctx); err != nil {
				w.T.Error(err)
			}
			w.Until(time.Minute, "every node has stopped", func() bool {
				for _, m := range w.Machines() {
					if m.Node() != nil {
						return false
					}
				}
				return true
			})
		},
		"killed": func(w *World) { w.Kill(Kill) },
	}
	for how, end := range ends {
		for missing := range 3 {
			t.Run(fmt.Sprintf("%s, without n%d", how, missing), func(t *testing.T) {
				Run(t, Options{}, func(t *testing.T, w *World) {
					w.Create("alpha", 64<<20)
					disk := w.Machine(0).Disk("alpha")
					data := bytes.Repeat([]byte("sheep"), 200000)
					if _, err := disk.WriteAt(data, 0); err != nil {
						t.Fatal(err)
					}
					end(w)
					for i, m := range w.Machines() {
						if i != missing {
							m.Start()
						}
					}
					began := w.Now()
					disk = w.Machine((missing + 1) % 3).Disk("alpha")
					disk.Holds(data, 0, "after the return of two nodes")
					if _, err := disk.WriteAt(data, 4<<20); err != nil {
						t.Error(err)
					}
					if err := disk.Flush(); err != nil {
						t.Error(err)
					}
					if took := w.Now() - began; took > 12*time.Second {
						t.Errorf("served after %s", took)
					} else {
						t.Log("served after", took)
					}
					w.Machine(missing).Start()
					w.Whole()
				})
			})
		}
	}
}

// TestWhoReturnsFirstHasNothing: all machines lose their power, and one a disk with it. It returns
// long before the others that have the same groups, and those are still taken for what they are:
// the only copies.
func TestWhoReturnsFirstHasNothing(t *testing.T) {
	Run(t, Options{Nodes: 5, Disks: 2, Groups: 128}, func(t *testing.T, w *World) {
		w.Create("alpha", 128<<20)
		disk := w.Machine(0).Disk("alpha")
		data := bytes.Repeat([]byte("sheep"), 100000)
		for off := int64(0); off < 128<<20; off += 4 << 20 {
			if _, err := disk.WriteAt(data, off); err != nil {
				t.Fatal(err)
			}
		}
		if err := disk.Flush(); err != nil {
			t.Fatal(err)
		}
		w.Kill(Power)
		first := w.Machine(0)
		first.Disturb(func(op, name string) error { // it can still be read, a little
			if strings.HasPrefix(name, first.Dirs()[1]) && (op == "write" || op == "create" || op == "sync") {
				return syscall.EIO
			}
			return nil
		})
		first.Start()
		w.Machine(3).Start()
		w.Machine(4).Start()
		lost := func() (n int) {
			for _, g := range w.Map().Groups {
				if g.Lost() {
					n++
				}
			}
			return n
		}
		w.Until(time.Minute, "groups go on without a copy", func() bool { return lost() > 0 })
		w.Machine(1).Start()
		w.Machine(2).Start()
		w.Until(time.Minute, "they go on with one", func() bool { return lost() == 0 })
		disk = w.Machine(3).Disk("alpha")
		for off := int64(0); off < 128<<20; off += 4 << 20 {
			disk.Holds(data, off, "after the return of all nodes")
		}
	})
}

// TestLateWordOfAFormerLeader: all daemons are killed and start again. Their guardians still say
// that they are gone, while the node that led leads again, and is too busy to say soon who it is.
// It is not taken for the dead one.
func TestLateWordOfAFormerLeader(t *testing.T) {
	var busy atomic.Bool
	o := Options{Intercept: func(m *Message) Fate {
		if m.Kind == wire.KindWho && m.Answer && busy.Load() {
			return Fate(400 * time.Millisecond)
		}
		return Arrives
	}}
	Run(t, o, func(t *testing.T, w *World) {
		former := map[*Machine]state.Member{}
		for _, m := range w.Machines() {
			former[m] = m.Node().Self()
		}
		busy.Store(true)
		w.Kill(Vanish)
		// the third stays away, so that the new leader can't be sure of anything for a while
		w.Machine(0).Start()
		w.Machine(1).Start()
		leader := func() *Machine {
			for _, m := range w.Machines()[:2] {
				if m.Node().IsLeader() {
					return m
				}
			}
			return nil
		}
		w.Until(5*time.Second, "both know who leads, and what was agreed", func() bool {
			return leader() != nil && w.Machine(0).Node().Map().Formatted() && w.Machine(1).Node().Map().Formatted()
		})
		first := leader()
		w.wg.Go(func() { w.report(first.Host, former[first], nil) })
		for range 100 {
			time.Sleep(10 * time.Millisecond)
			if leader() != first {
				t.Fatal("a leader that lives was taken for the one that it follows")
			}
		}
		w.Until(10*time.Second, "both serve", func() bool { return w.Machine(0).Node().Leased() && w.Machine(1).Node().Leased() })
	})
}

// TestInterruptedFormat: a node is killed while it forms a cluster, at any moment. Whoever is asked
// to do so afterwards can.
func TestInterruptedFormat(t *testing.T) {
	tier.Slow(t)
	for by := range 2 {
		for step := range 40 {
			synctest.Test(t, func(t *testing.T) {
				w := New(t, Options{})
				defer w.End()
				for range 3 {
					w.Add().Start()
				}
				first := w.Machine(0)
				var steps atomic.Int32
				var dead atomic.Bool // its daemon has closed its files too
				first.Disturb(func(op, name string) error {
					if int(steps.Add(1)) == step {
						go func() { first.Kill(); dead.Store(true) }()
						return syscall.EIO
					}
					return nil
				})
				format := func(m *Machine) error {
					ctx, cancel := context.WithTimeout(w.Ctx, time.Minute)
					defer cancel()
					return m.Admin().Format(ctx, manage.FormatRequest{Copies: 3, PGs: 16})
				}
				err := format(first)
				first.Disturb(nil)
				if err == nil {
					return
				}
				w.Until(time.Minute, "it is dead", dead.Load)
				// it came as far as raft's first term
				if n, _ := first.raft.Store.LastIndex(); n == 0 && step%2 == 1 {
					first.raft.Store.SetUint64([]byte("CurrentTerm"), 1)
				}
				first.Start()
				time.Sleep(time.Second) // all have heard of each other
				if err := format(w.Machine(by)); err != nil {
					t.Errorf("interrupted in step %d, then asked n%d: %v", step, by, err)
				}
			})
		}
	}
}
