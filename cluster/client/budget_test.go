package client_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// One VDI fills the client's memory, and its flushes take long. Its writers wait. Another VDI of
// the same client writes on, and is not flushed for it.
func TestEachVDIHasItsOwnBudget(t *testing.T) {
	const bound = 1 << 20
	var bulkVid atomic.Uint32
	var otherFlushes atomic.Int32
	slowFlushes := func(m *world.Message) world.Fate {
		var io wire.IO
		if m.Kind != wire.KindFlush || m.Answer || io.Parse(m.Meta) != nil {
			return world.Arrives
		}
		if io.Vid == bulkVid.Load() {
			return world.Fate(time.Second)
		}
		otherFlushes.Add(1)
		return world.Arrives
	}
	run(t, world.Options{Nodes: 1, Intercept: slowFlushes}, func(t *testing.T, w *world.World) {
		w.Create("quiet", 4<<20)
		c := w.ProgramWith("guest", func(cfg *client.Config) { cfg.RetainBytesMax = bound }).Client
		bulk, quiet := open(t, c, "alpha"), open(t, c, "quiet")
		bulkVid.Store(bulk.Vid())
		large := func() chan error {
			return start(bulk, &client.Op{Kind: wire.KindWrite, Len: 2 * bound, Data: pattern(2*bound, 1)})
		}
		write(t, quiet, 0, 1)
		if err := <-large(); err != nil {
			t.Fatal(err)
		}
		second, began := large(), w.Now()
		for range 10 {
			write(t, quiet, 0, 2)
			time.Sleep(20 * time.Millisecond)
		}
		if took := w.Now() - began; took > 300*time.Millisecond || otherFlushes.Load() > 0 {
			t.Errorf("ten small writes took %v, and their VDI was flushed %d times", took, otherFlushes.Load())
		}
		if n := c.Stats.Throttled.Load(); n != 1 {
			t.Errorf("%d writes wait", n)
		}
		if err := <-second; err != nil {
			t.Fatal(err)
		}
		closeAll(t, c, bulk, quiet)
	})
}
