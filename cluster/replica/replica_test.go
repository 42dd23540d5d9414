package replica_test

import (
	"bytes"
	"sync"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// Each node in turn is killed and comes back, while a disk is used.
func TestKilledNodeComesBack(t *testing.T) {
	world.Run(t, world.Options{}, func(t *testing.T, w *world.World) {
		w.Create("d", 16<<20)
		d, want := w.Program("guest").Disk("d"), make([]byte, 16<<20)
		d.Exercise(want, 40, 1)
		for i, m := range w.Machines() {
			m.Kill()
			d.Exercise(want, 40, uint64(i+2))
			m.Start()
			w.Whole()
		}
		d.Holds(want, 0, "afterwards")
	})
}

// A rotten block is never returned; it is fetched from another replica and written again on all
// (invariant 8, store rule 12).
func TestInvariant8RottenBlockIsRepaired(t *testing.T) {
	scrubbed(t, func(t *testing.T, r *one, want []byte) {
		r.rot(r.primary)
		r.disk.Holds(want, r.off(0), "a rotten block")
		if r.primary.Node().Engine().Stats.Repaired.Load() == 0 {
			t.Fatal("nothing was repaired: was anything rotten?")
		}
		r.Whole()
	})
}

// A snapshot is one point in time: what was acknowledged before is in it, what is written
// afterwards is not; its content never changes (invariant 9).
func TestInvariant9SnapshotUnderWrites(t *testing.T) {
	lateReports := func(m *world.Message) world.Fate {
		if m.Kind == wire.KindClosed && !m.Answer {
			return world.Fate(500 * time.Millisecond)
		}
		return world.Arrives
	}
	world.Run(t, world.Options{Intercept: lateReports}, func(t *testing.T, w *world.World) {
		w.Create("d", 1<<30)
		d := w.Program("guest").Disk("d")
		const objects = 16
		put := func(x byte) {
			for i := range int64(objects) {
				if _, err := d.WriteAt(fill(x), i*objstore.ObjectSize); err != nil {
					t.Error(err)
				}
			}
		}
		put(1)
		vid := w.Propose(&state.Command{CloseVDI: &state.CloseVDI{Name: "d", Tag: "s"}}).Vid
		w.Until(time.Second, "every primary knows of the snapshot", w.Agree)
		if w.Map().VDI(vid).State != state.Closing {
			t.Fatal("the snapshot was taken before the writes began")
		}
		var wg sync.WaitGroup
		wg.Go(func() { put(2) })
		w.Until(time.Minute, "the snapshot", func() bool { v := w.Map().VDI(vid); return v != nil && v.State == state.Frozen })
		wg.Wait()
		for x, d := range map[byte]*world.Disk{1: w.Program("reader").Disk("d:s"), 2: d} {
			for i := range int64(objects) {
				got := make([]byte, objstore.BlockSize)
				if _, err := d.ReadAt(got, i*objstore.ObjectSize); err != nil || !bytes.Equal(got, fill(x)) {
					t.Errorf("object %d, of which %d is wanted, holds %d (%v)", i, x, got[0], err)
				}
			}
		}
		w.Whole()
	})
}
