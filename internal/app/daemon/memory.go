package daemon

import (
	"cmp"

	"github.com/sheepdog-go/sheepdog/internal/connlimit"
	"github.com/sheepdog-go/sheepdog/objstore"
)

const (
	nbdBytesMin    = 65 << 20 // room for the largest request
	retainBytesMax = 64 << 20 // more would only make flushes longer

	// From this budget on, the parts for requests in flight stop growing. NBD's then holds almost a
	// second of a link of 10 Gbit/s, and more would only make queues longer.
	ampleBytes = 4 << 30
)

// divideMemory gives caches and buffers their parts of the budget, unless they have a size already.
// The remainder is for the program, the list of objects, the cluster map and garbage.
func (o *Options) divideMemory() {
	budget := o.MemoryBytes
	if budget == 0 {
		return
	}
	base := min(budget, ampleBytes)
	o.Node.Store.Memory = objstore.NewMemory(tableBytes(budget))
	o.Node.BacklogBytesMax = cmp.Or(o.Node.BacklogBytesMax, base/32)
	o.NBDBytesMax = cmp.Or(o.NBDBytesMax, max(base/4, nbdBytesMin))
	o.nvmeBytesMax, o.sheepdogBytesMax = base/8, base/16
	o.RetainBytesMax = cmp.Or(o.RetainBytesMax, min(budget/32, retainBytesMax)) // up to thrice is held
}

// tableBytes is the stores' part of a budget. Of the memory beyond ampleBytes, the garbage
// collector needs a quarter, and three sixteenths remain for connections, patches and the list of
// objects.
func tableBytes(budget int64) int64 {
	base := min(budget, ampleBytes)
	return base/4 + (budget-base)/16*9
}

// connectionLimits lets the number of connections grow with the whole budget.
func connectionLimits(openFiles uint64, budget int64) connlimit.Limits {
	limits := connlimit.For(openFiles, budget)
	limits.RequestBytes = connlimit.For(openFiles, min(budget, ampleBytes)).RequestBytes
	return limits
}
