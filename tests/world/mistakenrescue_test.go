package world

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// While both sides of a rescue run, World.Map is the rescued side's, and World.Check fails for the
// old side. These tests use time.Sleep until one side is given up.

// mistake is a node that was cut off and rescued, while the others took newer writes.
type mistake struct {
	alone   *Machine
	old     []*Machine
	guest   *Disk // follows the old side
	newer   stripes
	preview rescue.Preview
}

func (w *World) rescueByMistake(t *testing.T) *mistake {
	k := &mistake{alone: w.Machine(0), old: w.Others(w.Machine(0))}
	w.createStriped("vm")
	w.createStriped("idle")
	storeStripes(t, k.alone, "vm", 1)
	w.Pass(5 * time.Second)
	k.alone.Isolate()
	w.Net.Cut("guest", k.alone.Host)
	w.untilNoLease(k.alone)
	k.guest = w.Program("guest").Disk("vm")
	k.write(t, 2)
	k.preview = mustRescue(t, k.alone)
	return k
}

func (k *mistake) write(t *testing.T, seed byte) {
	t.Helper()
	k.newer = writeStripes(t, k.guest, seed)
	if err := k.guest.Flush(); err != nil {
		t.Fatal(err)
	}
}

// heal repairs the network, and fails if a node of the old side restarts or loses its lease.
func (k *mistake) heal(t *testing.T, w *World) {
	t.Helper()
	first, second := k.old[0].Node(), k.old[1].Node()
	w.Net.HealAll()
	for range 150 {
		if time.Sleep(100 * time.Millisecond); !first.Leased() || !second.Leased() {
			t.Fatalf("the majority has stopped: %+v", conditionOf(k.old[0]))
		}
	}
}

func mustUndo(t *testing.T, m *Machine) rescue.Undo {
	t.Helper()
	u, err := m.UndoRescue()
	if err != nil {
		t.Fatalf("undo on %s: %v; %+v", m.Host, err, conditionOf(m))
	}
	return u
}

// returned checks that the node is a full member of the old cluster, and has its data.
func (k *mistake) returned(t *testing.T, w *World) {
	t.Helper()
	w.Whole()
	if m := w.Map(); len(m.Rescues) > 0 || k.alone.Node().Cluster() != m.Cluster || k.alone.Node().Metadata().Files > 0 {
		t.Fatalf("cluster %s, the node's %s; %+v", m.Cluster, k.alone.Node().Cluster(), k.alone.Node().Metadata())
	}
	k.alone.CutPower()
	k.alone.Start()
	w.Until(time.Minute, "the node serves after a power cut", func() bool { return w.AllServe() })
	w.Whole()
	w.Until(time.Minute, "the status is running", func() bool { return conditionOf(k.old[1]).Is == manage.Running })
	k.old[0].Scrap()
	k.newer.areIn(k.guest, "with the node that has returned")
	k.write(t, 9)
}

// TestN6MistakenRescueStopsNobody: the majority and its client continue, also when its nodes
// restart. The rescued node returns by the command that both sides name.
func TestN6MistakenRescueStopsNobody(t *testing.T) {
	for _, o := range []Options{{}, {Secure: true}} {
		t.Run(fmt.Sprint("secure ", o.Secure), func(t *testing.T) {
			Run(t, o, func(t *testing.T, w *World) {
				k := w.rescueByMistake(t)
				if i := slices.IndexFunc(k.preview.VDIs, func(v rescue.VDI) bool { return v.Fate != rescue.Unconfirmed }); i >= 0 {
					t.Errorf("the preview of a stale survivor has %+v", k.preview.VDIs[i])
				}
				k.heal(t, w)
				for _, m := range w.Machines() {
					if c := conditionOf(m); !strings.Contains(c.Next, "--undo") || strings.Contains(c.Next, "--join") || strings.Contains(c.Next, "node rm") {
						t.Errorf("%s: %+v", m.Host, c)
					}
				}
				k.old[0].Kill() // the other one has no quorum meanwhile
				time.Sleep(20 * time.Second)
				k.old[0].Start()
				k.write(t, 3)

				if u := mustUndo(t, k.alone); u.Changed > 0 || len(u.VDIs) > 0 {
					t.Errorf("nothing was written on the rescued side: %+v", u)
				}
				k.returned(t, w)
			})
		})
	}
}

// TestN7UndoLeavesNothingOfTheRescue: the rescued side has written, taken a snapshot and created a
// VDI. Its client must not write to the old cluster.
func TestN7UndoLeavesNothingOfTheRescue(t *testing.T) {
	Run(t, Options{MinCopies: 1}, func(t *testing.T, w *World) {
		k := w.rescueByMistake(t)
		for _, cmd := range []*state.Command{{CreateVDI: &state.CreateVDI{Name: "new", Size: 1 << 20}}, {CloseVDI: &state.CloseVDI{Name: "vm", Tag: "ours"}}} {
			cmd.Time = time.Now()
			if res, err := k.alone.Node().Propose(w.Ctx, cmd); err != nil || res.Err() != nil {
				t.Fatal(err, res.Err())
			}
		}
		time.Sleep(5 * time.Second)
		storeStripes(t, k.alone, "vm", 7)
		stray := w.Program("stray").Disk("idle") // the rescued node is the first that it asks
		k.heal(t, w)
		u, err := k.alone.Admin().RescueUndoPreview(w.Ctx)
		if err != nil || u.Changed == 0 || !slices.Equal(u.VDIs, []string{"new", "vm"}) {
			t.Errorf("preview %+v, %v", u, err)
		}
		mustUndo(t, k.alone)
		var written atomic.Bool
		go func() {
			_, err := stray.WriteAt([]byte("stray"), 0)
			written.Store(err == nil)
		}()
		if w.Pass(10 * time.Second); written.Load() {
			t.Error("a client of the rescued cluster has written to the old one")
		}
		w.Snapshot("vm", "theirs") // gets a vid that the rescued side has used
		k.write(t, 3)
		w.Whole()
		for _, g := range w.Map().Groups {
			c, _ := k.alone.Node().Engine().Copy(g.ID, true)
			for key, version := range c.Versions {
				if version.Term > g.Term {
					t.Errorf("object %v has version %v in term %d", key, version, g.Term)
				}
			}
		}
		k.returned(t, w)
	})
}

// TestUndoOfTwoSurvivors: the second node returns although the rescued cluster has lost its quorum.
func TestUndoOfTwoSurvivors(t *testing.T) {
	Run(t, Options{Nodes: 5, Copies: 2}, func(t *testing.T, w *World) {
		cut, old := w.Machines()[:2], w.Machines()[2:]
		w.Until(time.Minute, "all vote", func() bool { return len(cut[0].Node().Voters()) == 5 })
		w.createStriped("vm")
		data := storeStripes(t, old[0], "vm", 1)
		w.Pass(5 * time.Second)
		for _, a := range cut {
			for _, b := range old {
				w.Net.Cut(a.Host, b.Host)
				w.Net.Cut(b.Host, a.Host)
			}
		}
		w.untilNoLease(cut...)
		w.Pass(5 * time.Second)
		mustRescue(t, cut[0])
		time.Sleep(10 * time.Second)
		w.Net.HealAll()
		for _, m := range cut {
			time.Sleep(10 * time.Second)
			mustUndo(t, m)
		}
		data.areOn(old[0], "vm", "after the undo")
		w.Whole()
	})
}

// TestN7RescuedDrivesAreNotInherited: --replace is no way back, since it rewinds nothing.
func TestN7RescuedDrivesAreNotInherited(t *testing.T) {
	Run(t, Options{Disks: 2}, func(t *testing.T, w *World) {
		k := w.rescueByMistake(t)
		k.alone.LoseFirstDir()
		w.Net.HealAll()
		err := k.alone.StartReplacing()
		if time.Sleep(30 * time.Second); err == nil {
			err = k.alone.Err()
		}
		wantRefusal(t, err, "belong to a rescued cluster")
	})
}

// TestN7PowerCutDuringUndo cuts the node's power at several times after the command.
func TestN7PowerCutDuringUndo(t *testing.T) {
	tier.Long(t)
	const step = 3
	for cutAt, reached := int64(1), true; reached; cutAt += step {
		Run(t, Options{Groups: 2}, func(t *testing.T, w *World) {
			k := w.rescueByMistake(t)
			k.heal(t, w)
			reached = k.alone.cutAtCall(cutAt, func() { k.alone.Node().RescueUndo(w.Ctx, false) })
			time.Sleep(15 * time.Second)
			if len(k.alone.Node().Map().Rescues) > 0 {
				mustUndo(t, k.alone)
			}
			k.alone.leadWorld()
			k.returned(t, w)
		})
		if t.Failed() {
			t.Fatalf("with a power cut at call %d", cutAt)
		}
		reached = reached && cutAt < 60
	}
}

// cutAtCall runs f, and cuts the power at a later call that changes the machine's drives. It
// reports whether that many were made.
func (m *Machine) cutAtCall(cutAt int64, f func()) bool {
	var calls atomic.Int64
	m.Disturb(func(op, _ string) error {
		changes := slices.Contains([]string{"datasync", "rename", "exchange", "remove", "syncdir"}, op)
		if calls.Load() >= cutAt || changes && calls.Add(1) == cutAt {
			return syscall.EIO // nothing more reaches the drive until the power is cut
		}
		return nil
	})
	f()
	for end := time.Now().Add(5 * time.Second); calls.Load() < cutAt && time.Now().Before(end); {
		time.Sleep(time.Millisecond)
	}
	m.CutPower()
	m.Disturb(nil)
	m.Start()
	return calls.Load() >= cutAt
}

// TestUndoBringsBackOnlyCopies: with one copy, the old cluster waits for groups of the rescued
// node. They return without force, unless they have changed.
func TestUndoBringsBackOnlyCopies(t *testing.T) {
	for _, changed := range []bool{false, true} {
		t.Run(fmt.Sprint("changed ", changed), func(t *testing.T) {
			Run(t, Options{Copies: 1}, func(t *testing.T, w *World) {
				alone := w.Machine(0)
				w.createStriped("vm")
				data := storeStripes(t, alone, "vm", 1)
				w.Pass(5 * time.Second)
				alone.Isolate()
				w.untilNoLease(alone)
				mustRescue(t, alone)
				w.Net.HealAll()
				time.Sleep(10 * time.Second)
				if !changed {
					mustUndo(t, alone)
					data.areOn(w.Machine(1), "vm", "after the undo")
					storeStripes(t, alone, "vm", 2).areOn(w.Machine(2), "vm", "written after the undo")
					w.Whole()
					return
				}
				m, object := w.Map(), uint32(0)
				for m.Group(m.GroupFor(m.Working("vm"), object)).Primary != alone.Node().Self() {
					object++
				}
				if _, err := alone.Disk("vm").WriteAt(make([]byte, 4096), int64(object)<<22); err != nil {
					t.Fatal(err)
				}
				_, err := alone.UndoRescue()
				wantRefusal(t, err, "neither side is complete")
			})
		})
	}
}

// TestUndoWithAnErasureCode: the node's shards from before the rescue stay in use.
func TestUndoWithAnErasureCode(t *testing.T) {
	Run(t, Options{}, func(t *testing.T, w *World) {
		v := w.sharded("vm", state.Coding{Data: 2, Parity: 1}, 4)
		alone := w.Machine(0)
		w.Pass(5 * time.Second)
		alone.Isolate()
		w.untilNoLease(alone)
		mustRescue(t, alone)
		w.Net.HealAll()
		time.Sleep(10 * time.Second)
		mustUndo(t, alone)
		v.awaitComplete("after the undo")
		v.holds("after the undo")
	})
}

// TestMistakenRescueIsCancelled: the majority was switched off before it met the rescued node, so
// it is superseded. Its status leads back to the newer writes.
func TestMistakenRescueIsCancelled(t *testing.T) {
	Run(t, Options{Secure: true}, func(t *testing.T, w *World) {
		k := w.rescueByMistake(t)
		w.Kill(Power, k.old...)
		w.Net.HealAll()
		w.Net.Cut("guest", k.alone.Host)
		for _, m := range k.old {
			m.Start()
		}
		time.Sleep(10 * time.Second)
		c := conditionOf(k.old[0])
		if cancel := strings.Index(c.Next, "--cancel"); c.Is != manage.Superseded || cancel < 0 || strings.Index(c.Next, "--join") < cancel {
			t.Fatalf("%+v", c)
		}
		_, err := k.alone.UndoRescue()
		wantRefusal(t, err, "no node of the old cluster is in service")
		k.alone.Kill()
		if r, err := k.old[0].Admin().RescueCancel(w.Ctx); err != nil || len(r.Nodes) != 2 {
			t.Fatalf("cancel: %+v, %v", r, err)
		}
		time.Sleep(10 * time.Second)
		if n := k.old[1].Node(); !n.Leased() || n.Trust().Trust().Index != n.Map().Trust.Index {
			t.Fatalf("lease %v; list of nodes at %d, in the map at %d", n.Leased(), n.Trust().Trust().Index, n.Map().Trust.Index)
		}
		k.newer.areIn(k.guest, "in the old cluster")
		k.alone.Start()
		k.heal(t, w)
		mustUndo(t, k.alone)
		k.returned(t, w)
	})
}

// TestN6NodeFollowsItsOwnSide: a node of the majority is down when the others meet the rescued one.
func TestN6NodeFollowsItsOwnSide(t *testing.T) {
	Run(t, Options{}, func(t *testing.T, w *World) {
		k := w.rescueByMistake(t)
		time.Sleep(10 * time.Second)
		k.old[0].CutPower()
		time.Sleep(10 * time.Second)
		w.Net.HealAll()
		time.Sleep(10 * time.Second)
		k.old[0].Start()
		time.Sleep(20 * time.Second)
		if _, serves := k.old[0].Serves(); !serves {
			t.Fatalf("%+v", conditionOf(k.old[0]))
		}
		k.write(t, 3)
	})
}

// TestN6RemovalOnTheRescuedSide: in a secure cluster, the rescued side tells the old nodes that
// they were removed whenever they have no leader.
func TestN6RemovalOnTheRescuedSide(t *testing.T) {
	Run(t, Options{Secure: true}, func(t *testing.T, w *World) {
		k := w.rescueByMistake(t)
		time.Sleep(5 * time.Second)
		for _, n := range k.preview.Lost {
			cmd := &state.Command{Time: time.Now(), NodeOut: &state.NodeOut{Node: n.ID, Remove: true}}
			if res, err := k.alone.Node().Propose(w.Ctx, cmd); err != nil || res.Err() != nil {
				t.Fatal(err, res.Err())
			}
		}
		k.heal(t, w)
		w.Net.Cut("guest", k.alone.Host)
		k.old[0].Kill()
		time.Sleep(20 * time.Second)
		k.old[0].Start()
		k.write(t, 3)
		if err := errors.Join(k.old[0].Err(), k.old[1].Err()); err != nil {
			t.Error(err)
		}
	})
}

// TestOldSideOfASplitJoins: the administrator keeps the rescued side.
func TestOldSideOfASplitJoins(t *testing.T) {
	Run(t, Options{MinCopies: 1}, func(t *testing.T, w *World) {
		k := w.rescueByMistake(t)
		ours := storeStripes(t, k.alone, "idle", 7)
		k.heal(t, w)
		for _, m := range k.old {
			if err := m.Rejoin(); err != nil {
				t.Fatal(err)
			}
		}
		w.Whole()
		ours.areOn(k.old[0], "idle", "on the nodes that joined")
		if _, err := k.guest.WriteAt(make([]byte, 4096), 0); !errors.Is(err, syscall.EIO) {
			t.Errorf("a client of the old side writes: %v", err)
		}
	})
}

// TestNodeThatDataWaitsForIsNotRemoved: after a rescue, the lost node that can be repaired still
// brings its data back.
func TestNodeThatDataWaitsForIsNotRemoved(t *testing.T) {
	Run(t, Options{Copies: 2}, func(t *testing.T, w *World) {
		survivor, lost := w.Machine(0), w.Others(w.Machine(0))
		w.createStriped("vm")
		data := storeStripes(t, survivor, "vm", 1)
		w.lose(lost...)
		p := mustRescue(t, survivor)
		for _, n := range p.Lost {
			_, err := survivor.Admin().RemoveNode(w.Ctx, manage.NodeRequest{Node: fmt.Sprint(n.ID)})
			wantRefusal(t, err, "groups that no node in service has: bring it back")
		}
		lost[0].Start()
		mustRejoin(t, lost[0])
		data.areOn(survivor, "vm", "with the repaired node")
	})
}
