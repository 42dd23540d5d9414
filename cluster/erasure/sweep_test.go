package erasure_test

import (
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

func TestE8ASuspicionDeletesNothing(t *testing.T) {
	encRun(t, 3, encTwoOne, func(t *testing.T, r *encRig) {
		r.fill(0, 100)
		r.compact()
		r.Pass(2 * time.Second)
		if n := r.primary().Node().Erasure().SuspectDead(r.group().ID, objstore.MakeKey(r.Map().Working("d").Root, 0)); n != 1 {
			t.Fatalf("the object has %d stripes", n)
		}
		r.Pass(3 * time.Second)
		if n := r.stats().ShardsSwept.Load(); n > 0 {
			t.Fatalf("%d shards were deleted", n)
		}
		r.has(0, 100, 1, "after a sweep")
	})
}

// A new primary knows nothing of its predecessor's attempt, and finds a stripe that lacks a shard.
func TestAHalfWrittenStripeIsNotReportedAsDamaged(t *testing.T) {
	encRun(t, 3, encTwoOne, func(t *testing.T, r *encRig) {
		r.fill(0, 100)
		r.compact()
		r.fill(100, 100)
		misses := r.holders()[0].Host
		r.intercept(func(m *world.Message) world.Fate {
			if !m.Answer && m.Kind == wire.KindShardPut && m.To == misses {
				return world.Lost
			}
			return world.Arrives
		})
		r.set("encode-after", "1s")
		r.Pass(4 * time.Second)
		r.set("encode-after", "1h")
		r.Kill(world.Kill)
		r.hook.Store(nil)
		for _, m := range r.Machines() {
			m.Start()
		}
		swept := int64(0)
		for end := time.Now().Add(time.Minute); swept == 0; time.Sleep(5 * time.Millisecond) {
			for _, m := range r.Machines() {
				swept += m.Node().Engine().Stats.ShardsSwept.Load()
				for _, h := range m.Node().Erasure().Health() {
					if h.Missing > 0 {
						t.Fatalf("%d shards count as missing", h.Missing)
					}
				}
			}
			if time.Now().After(end) {
				t.Fatal("the stripe was not swept")
			}
		}
		r.has(100, 100, 1, "after the sweep")
	})
}
