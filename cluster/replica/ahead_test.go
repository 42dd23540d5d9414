package replica_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// A program that flushes after every write soon needs one round trip for both. When it stops
// flushing, the syncs stop, too.
func TestWriteAndFlushTakeOneRoundTrip(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		const hop = time.Millisecond
		r.Net.Latency(func(_, _ string) time.Duration { return hop })
		var took time.Duration
		for x := range byte(20) {
			began := time.Now()
			r.write(0, x)
			if err := r.disk.Flush(); err != nil {
				t.Fatal(err)
			}
			took = time.Since(began)
		}
		if took != 4*hop {
			t.Errorf("a write and its flush took %v; want four hops of %v", took, hop)
		}
		var syncs atomic.Int64
		r.when(func(m *world.Message) world.Fate {
			if m.Kind == wire.KindSync && !m.Answer && m.To == r.others[0].Host {
				syncs.Add(1)
			}
			return world.Arrives
		})
		for x := range byte(20) {
			r.write(0, x)
		}
		if n := syncs.Load(); n != 1 {
			t.Errorf("%d syncs for writes that nobody flushed; want 1", n)
		}
	})
}

// A secondary refuses an entry, but makes the sync that follows it. Its answer comes after it has
// taken the entry at the second try, and must not count for that entry.
func TestInvariant2SyncBeforeItsEntry(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		var appends, syncsAfter atomic.Int64
		r.when(func(m *world.Message) world.Fate {
			switch {
			case m.Kind == wire.KindSync && m.Answer:
				return world.Fate(500 * time.Millisecond)
			case m.To != r.others[0].Host:
			case m.Kind == wire.KindAppend && appends.Add(1) == 1:
				return m.Refuse(wire.StatusBusy)
			case m.Kind == wire.KindSync && appends.Load() > 1:
				syncsAfter.Add(1)
			}
			return world.Arrives
		})
		op := &client.Op{Kind: wire.KindWrite, Off: uint64(r.off(0)), Len: objstore.BlockSize, Data: fill(2), FUA: true}
		if err := r.disk.Do(op); err != nil {
			t.Fatal(err)
		}
		if syncsAfter.Load() == 0 {
			t.Error("the write was answered, and one member has not synced it")
		}
	})
}
