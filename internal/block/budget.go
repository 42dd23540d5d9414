package block

import (
	"math"
	"sync"
	"sync/atomic"
)

// Budget bounds the payload bytes that all connections of a server hold at one time, in the manner
// of a switch that shares its buffer memory among ports (dynamic thresholds, Choudhury and Hahne
// 1998): the less is free, the less a connection may hold and still take more. Theirs is a share of
// what is free. But what a client that never reads has taken stays taken, and each of those that
// come after it would take its share of the rest: after some twenty nothing would be left. With
// free²/4total, k of them leave 4total/(k+4), and those that work go on.
type Budget struct {
	total int64
	free  atomic.Int64
	least atomic.Int64 // the least that any of those who wait needs to be free

	mu      sync.Mutex
	waiting map[chan<- struct{}]int64 // what each needs to be free
}

// RequestCost is charged for each request besides its payload.
const RequestCost = 512

// SmallCost is always admitted to a connection that holds nothing, so that nobody starves, whatever
// others hold.
const SmallCost = 64<<10 + RequestCost

// NewBudget returns a budget of total bytes, all free.
func NewBudget(total int64) *Budget {
	b := &Budget{total: total, waiting: make(map[chan<- struct{}]int64)}
	b.free.Store(total)
	b.least.Store(math.MaxInt64)
	return b
}

// firstLeaves is the part of the total that a large request leaves free, where it is its
// connection's only one.
const firstLeaves = 32

// need is how much must be free for a connection that holds some bytes to get n more.
func (b *Budget) need(held, n int64) int64 {
	switch {
	case held == 0 && n <= SmallCost:
		return math.MinInt64
	case held == 0:
		return min(n+b.total/firstLeaves, b.total)
	}
	return int64(2 * math.Sqrt(float64(b.total)*float64(held+n)))
}

// TryReserve tries to get n bytes for a connection that holds some already.
func (b *Budget) TryReserve(held, n int64) bool {
	if b.free.Load() < b.need(held, n) {
		return false
	}
	b.free.Add(-n) // a race may take a little more than is free, once for each connection
	return true
}

// Take reserves n bytes even if they are not free, for a payload that cannot wait.
func (b *Budget) Take(n int64) { b.free.Add(-n) }

// Held is how many bytes are reserved.
func (b *Budget) Held() int64 { return b.total - b.free.Load() }

// Give returns n bytes, and wakes those for whom there is enough now. It wakes nobody in vain: with
// a hundred who wait, that would cost more than the requests.
func (b *Budget) Give(n int64) {
	if n == 0 {
		return
	}
	if free := b.free.Add(n); free >= b.least.Load() {
		b.wake(free)
	}
}

func (b *Budget) wake(free int64) {
	b.mu.Lock()
	for c, need := range b.waiting {
		if need <= free {
			delete(b.waiting, c)
			select {
			case c <- struct{}{}:
			default:
			}
		}
	}
	b.update()
	b.mu.Unlock()
}

// Await signals the buffered channel c as soon as its connection can have n bytes. The caller calls
// TryReserve once more after this and before it sleeps.
func (b *Budget) Await(c chan<- struct{}, held, n int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	needed := b.need(held, n)
	old, waits := b.waiting[c]
	b.waiting[c] = needed
	if waits && old == b.least.Load() && needed > old {
		b.update()
	} else if needed < b.least.Load() {
		b.least.Store(needed)
	}
}

// Forget cancels an Await.
func (b *Budget) Forget(c chan<- struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if old, waits := b.waiting[c]; waits {
		delete(b.waiting, c)
		if old == b.least.Load() {
			b.update()
		}
	}
}

func (b *Budget) update() {
	least := int64(math.MaxInt64)
	for _, need := range b.waiting {
		least = min(least, need)
	}
	b.least.Store(least)
}
