package consensus

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// A deposed leader has entries that nobody else got. A later leader's log begins with a snapshot,
// which ends after those entries, at their last one, or among them.
func TestFollowerWithAnotherLogGetsPastASnapshot(t *testing.T) {
	const agreed = 3 // entries in the snapshot that it lacks: a no-op, a barrier and a command
	for _, stale := range []uint64{agreed - 1, agreed, agreed + 5} {
		t.Run(fmt.Sprint(stale, " entries"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				x := newTrio(t)
				defer x.close()
				defer x.net.HealAll()
				x.net.Latency(func(string, string) time.Duration { return time.Millisecond })
				time.Sleep(time.Second)
				deposed, successor := x.cons[0], x.cons[2]
				common := deposed.raft.LastIndex()
				for _, other := range []string{"n1", "n2"} {
					x.net.Cut("n0", other)
					x.net.Cut(other, "n0")
				}
				for range stale {
					deposed.raft.Barrier(0)
				}
				lead := func(c *Consensus) (index uint64) {
					c.Campaign()
					x.until(3*time.Second, "a new leader", func() bool { return c.Leading() != 0 })
					return must(c.ProposeHere(context.Background(),
						&state.Command{ID: c.cfg.UUID, Time: time.Now(), Set: &state.Set{Key: "rebuild-after", Value: "77s"}})).Index
				}
				// Node 1 has entries under way to the deposed leader, so it stays cut off.
				end := lead(x.cons[1])
				x.until(time.Second, "the entries are applied", func() bool { return successor.AppliedIndex() == end })
				synctest.Wait()
				ok(t, successor.raft.Snapshot().Error(), successor.store.DeleteRange(0, end))
				if end != common+agreed || deposed.raft.LastIndex() != common+stale {
					t.Fatalf("the logs end at %d and %d, and have %d entries in common", end, deposed.raft.LastIndex(), common)
				}
				index := lead(successor)

				x.net.Heal("n0", "n2")
				x.net.Heal("n2", "n0")
				x.until(5*time.Second, "the deposed leader catches up", func() bool { return deposed.AppliedIndex() >= index })
				must(inspect(x.mem[0]))
			})
		})
	}
}
