package replica_test

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// Finding what changed since a snapshot, and deleting a snapshot between two others, touch the
// changed objects. With tables on the drive, they also touch the others of the same groups.
func TestChangesCostByTheChange(t *testing.T) {
	const objects, groups = 512, 64
	var requests atomic.Int32
	count := func(m *world.Message) world.Fate {
		if m.Kind == wire.KindExtents && !m.Answer {
			requests.Add(1)
		}
		return world.Arrives
	}
	world.Run(t, world.Options{Groups: groups, Setup: largeCache, Intercept: count}, func(t *testing.T, w *world.World) {
		w.Create("d", objects*objstore.ObjectSize)
		guest := w.Program("guest")
		d := guest.Disk("d")
		snapshot := func(tag string) state.VidGen {
			vid := w.Propose(&state.Command{CloseVDI: &state.CloseVDI{Name: "d", Tag: tag}}).Vid
			w.Until(time.Minute, "the snapshot", func() bool { return w.Map().VDI(vid).State == state.Frozen && w.Agree() })
			return state.VidGen{Vid: vid, Gen: w.Map().VDI(vid).Gen}
		}
		eachObject(t, objects, writer(d, 0, fill(1)))
		base := snapshot("base")
		eachObject(t, 1, writer(d, 100*objstore.ObjectSize, fill(2)))
		middle := snapshot("middle")
		if err := d.Do(&client.Op{Kind: wire.KindTrim, Off: 400 * objstore.ObjectSize, Len: 4096}); err != nil {
			t.Fatal(err)
		}
		snapshot("last")
		last := guest.Disk("d:last")
		changes := func(when string, since state.VidGen, most int32) {
			requests.Store(0)
			op := &client.Op{Kind: wire.KindExtents, Len: uint64(last.Size()), Since: since}
			if err := last.Do(op); err != nil {
				t.Fatal(err)
			}
			var at uint32
			var changed []uint32
			for _, e := range op.Extents {
				if e.Vid != 0 && e.Vid != base.Vid {
					changed = append(changed, at/objstore.BlocksPerObject)
				}
				at += e.Blocks
			}
			if n := requests.Load(); n > most || !slices.Equal(changed, []uint32{100, 400}) {
				t.Errorf("%s: %d requests found changes in the objects %v", when, n, changed)
			}
		}
		changes("tables in memory", base, 2)
		changes("since no ancestor", state.VidGen{Vid: middle.Vid, Gen: middle.Gen + 1}, objects)
		drives := chill(w, 0)
		w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "d", Snap: "middle"}})
		w.Until(time.Minute, "the collector", func() bool { return w.Map().VDI(middle.Vid) == nil })
		for _, drive := range drives {
			if _, reads := drive.counts(); reads > 4*objects/groups {
				t.Errorf("deleting a snapshot with one changed object took %d reads", reads)
			}
		}
		changes("tables on the drive", base, 4*objects/groups)
		w.Whole()
	})
}
