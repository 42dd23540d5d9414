package nbd

import (
	"testing"

	"github.com/sheepdog-go/sheepdog/internal/block"
)

// TestBudgetDead: clients that never read, one after the other, each with as much as it can get,
// leave enough for those that work.
func TestBudgetDead(t *testing.T) {
	const total = 1 << 30
	for _, size := range []int64{4 << 10, 64 << 10, 1 << 20, 64 << 20} {
		b := block.NewBudget(total)
		take := func(n int64, most int) (held int64) {
			for i := 0; i < most && held+n <= 64<<20+requestCost && b.TryReserve(held, n); i++ {
				held += n
			}
			return held
		}
		for range loadDead {
			take(size+requestCost, 1<<30)
		}
		const work, depth = 4<<10 + requestCost, 16
		for i := range loadBusy {
			if held := take(work, depth); held < depth*work {
				t.Fatalf("beside %d dead ones with requests of %d bytes, connection %d holds %d bytes of %d", loadDead, size, i, held, depth*work)
			}
		}
	}
}

// TestBudgetLargest: the longest request is admitted by the smallest budget that is allowed, once
// all else is given back.
func TestBudgetLargest(t *testing.T) {
	const largest = 64<<20 + requestCost
	b := block.NewBudget(largest)
	if !b.TryReserve(0, 4096) || b.TryReserve(0, largest) {
		t.Fatal("more than all")
	}
	b.Give(4096)
	if !b.TryReserve(0, largest) {
		t.Fatal("it is never admitted")
	}
}
