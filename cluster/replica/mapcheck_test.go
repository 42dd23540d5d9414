package replica_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// layers are the vids of which a machine has the object.
func (r *one) layers(m *world.Machine) []objstore.Vid {
	return m.Node().Stores()[0].Group(objstore.GroupID(r.id)).Vids(r.key())
}

// growWhileHeld resizes the VDI while a secondary's raft log hangs.
func (r *one) growWhileHeld(m *world.Machine) (release func()) {
	release = m.Log().Hang()
	r.Propose(&state.Command{ResizeVDI: &state.ResizeVDI{Name: "d", Size: 2 << 30}})
	time.Sleep(100 * time.Millisecond)
	return release
}

func TestR27WriteWaitsForTheReplicasMap(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		late, before := r.others[0], r.last(r.others[0])
		release := r.growWhileHeld(late)
		done := r.writing(0, 2)
		if answered(done, time.Second) || r.last(late) != before {
			t.Error("a replica took a write to a VDI whose size it does not know")
		}
		release()
		if !answered(done, time.Second) {
			t.Error("the write still waits")
		}
		r.Whole()
	})
}

func TestR27OtherVDIsDoNotWait(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		release := r.others[0].Log().Hang()
		defer release()
		r.Create("other", 1<<20)
		time.Sleep(100 * time.Millisecond)
		if !answered(r.writing(0, 2), 20*time.Millisecond) {
			t.Error("a write waits for a map that does not concern it")
		}
	})
}

func TestR27ReplicaThatStaysBehindLeavesTheSet(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		late := r.others[0]
		release := r.growWhileHeld(late)
		if !answered(r.writing(0, 2), 2500*time.Millisecond) || slices.Contains(r.group().InSync, late.Node().Self()) {
			t.Errorf("the write waits, or the replica is still among %v", r.group().InSync)
		}
		// The resync must not bring the write either.
		before := r.last(late)
		time.Sleep(time.Second)
		if r.last(late) != before {
			t.Error("the replica was brought up to date before its map")
		}
		release()
		r.Whole()
	})
}

// Replicas check what they can: an entry names the index at which its VDI began.
func TestR27R28ReplicaRefusesEntries(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		snap := r.Map().VDI(r.Snapshot("d", "s"))
		r.write(1, 2)
		top, n, g := r.Map().Working("d"), r.others[0], r.group()
		c := r.dial("wrong", n)
		defer c.Close()
		before := r.last(n)
		for _, en := range []objstore.Entry{
			{Kind: objstore.KindZero, Vid: top.Vid + 1, Gen: r.Map().Index + 1, Count: 1},
			{Kind: objstore.KindDelete, Vid: top.Vid, Gen: top.Gen},
			{Kind: objstore.KindFree, Vid: snap.Vid, Gen: snap.Gen, Count: 1},
			{Kind: objstore.KindMerge, Vid: snap.Vid, Gen: snap.Gen, Into: top.Vid, IntoGen: top.Gen},
			{Kind: objstore.KindMergeDown, Vid: snap.Vid, Gen: snap.Gen, Into: top.Vid, IntoGen: top.Gen},
		} {
			en.Key, en.Number = r.key(), objstore.Number{Term: g.Term, LSN: before.LSN + 1}
			ctx, cancel := context.WithTimeout(r.Ctx, time.Second)
			h := wire.Header{Kind: wire.KindAppend, Group: uint32(r.id), Term: g.Term, From: g.Primary.Inc, To: n.Node().Self().Inc}
			h, _, _, err := c.Do(ctx, h, en.AppendHead((&wire.Append{}).Append(nil)), nil)
			cancel()
			if err != nil || h.Status != wire.StatusBehind || r.last(n) != before {
				t.Fatalf("%v: %v, %v; the log went from %v to %v", en.Kind, h.Status, err, before, r.last(n))
			}
		}
	})
}

// The primary alone believes that a snapshot is deleted. No copy loses it, not even the primary's.
func TestR28WrongMapFreesNothing(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		r.Snapshot("d", "s")
		r.write(0, 2)
		r.Pass(time.Second)
		// The collector works only by a map that shares its groups with the primary's own.
		right := r.primary.Node().Map()
		wrong, res := right.Apply(right.Index+1, &state.Command{DeleteVDI: &state.DeleteVDI{Name: "d", Snap: "s", Force: true}})
		if res.Err() != nil || len(wrong.CollectSteps()) != 1 {
			t.Fatalf("%v; steps %v", res.Err(), wrong.CollectSteps())
		}
		r.primary.Node().Engine().Believe(wrong)
		time.Sleep(20 * time.Second)
		for _, m := range append(r.others, r.primary) {
			if got := r.layers(m); len(got) != 2 {
				t.Errorf("%s has the layers %x", m.Host, got)
			}
		}
		r.primary.Kill()
		r.primary.Start()
		r.Whole()
		r.Program("reader").Disk("d:s").Holds(fill(1), r.off(0), "the snapshot")
	})
}
