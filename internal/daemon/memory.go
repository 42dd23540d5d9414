package daemon

import (
	"cmp"

	"github.com/sheepdog-go/sheepdog/objstore"
)

const (
	nbdBytesMin    = 65 << 20 // room for the largest request
	retainBytesMax = 64 << 20 // more would only make flushes longer
)

// divideMemory gives caches and buffers their parts of the budget, unless they have a size already.
// The remainder is for the program, the list of objects, the cluster map and garbage.
func (o *Options) divideMemory() {
	budget := o.MemoryBytes
	if budget == 0 {
		return
	}
	o.Node.Store.Memory = objstore.NewMemory(budget / 4)
	o.Node.BacklogBytesMax = cmp.Or(o.Node.BacklogBytesMax, budget/32)
	o.NBDBytesMax = cmp.Or(o.NBDBytesMax, max(budget/4, nbdBytesMin))
	o.nvmeBytesMax, o.sheepdogBytesMax = budget/8, budget/16
	o.RetainBytesMax = cmp.Or(o.RetainBytesMax, min(budget/32, retainBytesMax)) // up to thrice is held
}
