package transfer_test

import (
	"errors"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// leavePool moves the default and the VDI alpha to another number of copies, and waits until their
// former pool is removed.
func leavePool(w *world.World, copies int) {
	w.T.Helper()
	old := w.Map().DefaultPool
	w.Propose(&state.Command{DefaultCopies: &state.DefaultCopies{Copies: copies}})
	alterCopy(w, copies)
	w.Until(5*time.Minute, "the old pool is removed", func() bool { return w.Map().Pool(old) == nil })
}

// A guest writes while the cluster grows from one node to three, and shrinks to one again.
func TestR31GrowAndShrinkInUse(t *testing.T) {
	world.Run(t, world.Options{Nodes: 1, Groups: 4}, func(t *testing.T, w *world.World) {
		s, d := newScribe(w)
		s.during(d, 100*time.Millisecond, func() {
			w.Add().Start()
			w.Add().Start()
			w.Until(time.Minute, "three nodes serve", func() bool { return w.AllServe() })
			leavePool(w, 3)
			w.Until(time.Minute, "any node may fail", func() bool { return w.Map().Survival(w.Leader().Node().Voters()).AnyNode() })

			leavePool(w, 1)
			for _, m := range w.Machines()[1:] {
				id := m.Node().Self().Node
				w.Propose(&state.Command{NodeOut: &state.NodeOut{Node: id, Drain: true}})
				w.Until(time.Minute, "it is drained", func() bool { return w.Map().Removal(id).InSync == 0 })
				w.Propose(&state.Command{NodeOut: &state.NodeOut{Node: id, Remove: true}})
				w.Pass(2 * time.Second)
			}
		})
		s.check(d)
		if st, err := w.Machine(0).Admin().Status(w.Ctx); err != nil || st.Text != "running" || len(st.Pools) != 1 {
			t.Errorf("the last node reports %q and %d pools: %v", st.Text, len(st.Pools), err)
		}
	})
}

func TestR31NodeThatWasDownDeletesARemovedPool(t *testing.T) {
	world.Run(t, world.Options{Nodes: 4, Groups: 4}, func(t *testing.T, w *world.World) {
		s, d := newScribe(w)
		d.Flush()
		late := w.Machine(3)
		holds := func() bool {
			return slices.ContainsFunc(late.Node().Stores()[0].Groups(), func(id objstore.GroupID) bool { return state.GroupID(id).Pool() == 0 })
		}
		if !holds() {
			t.Fatal("the node has nothing of the pool")
		}
		id := late.Node().Self().Node
		late.Kill()
		w.Propose(&state.Command{NodeOut: &state.NodeOut{Node: id, Out: true}})
		leavePool(w, 2)
		late.Start()
		w.Whole()
		w.Until(time.Minute, "its copies are deleted", func() bool { return !holds() })
		s.check(d)
	})
}

// A client is cut off with unflushed writes, and returns after their pool was removed. If the old
// groups lost power meanwhile, its flush must fail.
func TestR31ClientReturnsAfterItsPoolWasRemoved(t *testing.T) {
	for _, powerCut := range []bool{false, true} {
		world.Run(t, world.Options{Groups: 4}, func(t *testing.T, w *world.World) {
			s, d := newScribe(w)
			for _, m := range w.Machines() {
				w.Net.Cut("guest", m.Host)
			}
			if powerCut {
				w.Blackout()
				w.Whole()
			}
			leavePool(w, 2)
			w.Net.HealAll()
			if err := d.Flush(); errors.Is(err, syscall.EIO) != powerCut {
				t.Fatalf("power cut %v: the flush returned %v", powerCut, err)
			}
			if !powerCut {
				s.check(d)
			}
			if _, err := d.WriteAt(make([]byte, 4096), 0); err != nil || d.Flush() != nil {
				t.Errorf("the VDI cannot be used afterwards: %v", err)
			}
		})
	}
}

// The answers to a write of a shared VDI are lost until its pool is gone. The write must neither
// wait for ever nor be done again.
func TestR31SharedChangeOutlivesItsPool(t *testing.T) {
	var deaf atomic.Bool
	intercept := func(m *world.Message) world.Fate {
		if deaf.Load() && m.To == "first" && m.Kind == wire.KindWrite {
			m.Status = wire.StatusBusy
		}
		return world.Arrives
	}
	world.Run(t, world.Options{Groups: 4, Intercept: intercept}, func(t *testing.T, w *world.World) {
		w.Propose(&state.Command{CreateVDI: &state.CreateVDI{Name: "alpha", Size: 1 << 20, Shared: true}})
		first, second := w.Program("first").Disk("alpha"), w.Program("second").Disk("alpha")
		deaf.Store(true)
		outcome := make(chan error, 1)
		go func() {
			_, err := first.WriteAt([]byte("early"), 0)
			outcome <- err
		}()
		w.Pass(time.Second)
		if _, err := second.WriteAt([]byte("later"), 0); err != nil {
			t.Fatal(err)
		}
		leavePool(w, 2)
		w.Until(time.Minute, "the write ends", func() bool { return len(outcome) > 0 })
		deaf.Store(false)
		if err := <-outcome; !errors.Is(err, syscall.EIO) {
			t.Errorf("the write returned %v", err)
		}
		first.Holds([]byte("later"), 0, "after the removal")
	})
}
