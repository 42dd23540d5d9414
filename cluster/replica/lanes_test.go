package replica_test

import (
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// Small writes share one lane until its reader is saturated, here by slow writes to the journal.
// Groups then change their lanes in both directions, and no entry is refused.
func TestR30FurtherLanesNeedASaturatedReader(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(16))
	var hellos, refused atomic.Int32
	count := func(m *world.Message) world.Fate {
		if m.Kind == wire.KindHello && !m.Answer {
			hellos.Add(1)
		} else if m.Kind == wire.KindAppend && m.Answer {
			refused.Add(1)
		}
		return world.Arrives
	}
	world.Run(t, world.Options{Groups: 64, Setup: largeCache, Intercept: count}, func(t *testing.T, w *world.World) {
		const objects = 128
		w.Create("d", objects*objstore.ObjectSize)
		d := w.Machine(0).Disk("d")
		write := func(x byte, rounds int64) {
			one := writer(d, 0, fill(x))
			eachObject(t, rounds*objects, func(off int64) error { return one(off % (objects * objstore.ObjectSize)) })
		}
		lanes := func() (n int) {
			for _, m := range w.Machines() {
				n += m.Node().Engine().SmallLanesUsed()
			}
			return n
		}
		if write(1, 2); lanes() != 6 || hellos.Load() != 2 {
			t.Errorf("without saturation, primaries have %d lanes, and the client has %d", lanes(), hellos.Load())
		}
		refused.Store(0)
		w.Machine(1).Disturb(func(op, name string) error {
			if op == "write" && strings.Contains(name, "/journal/") {
				time.Sleep(20 * time.Millisecond)
			}
			return nil
		})
		if write(2, 8); lanes() <= 6 || hellos.Load() <= 2 {
			t.Errorf("with saturation, primaries have %d lanes, and the client has %d", lanes(), hellos.Load())
		}
		thaw(w)
		w.Pass(time.Minute)
		if write(3, 2); refused.Load() != 0 {
			t.Errorf("%d entries were refused", refused.Load())
		}
		w.Whole()
		for i := range int64(objects) {
			d.Holds(fill(3), i*objstore.ObjectSize, "afterwards")
		}
	})
}
