package node

import (
	"cmp"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Location is what a node has of a group.
type Location struct {
	Drive   string // UUID; "": the node has not chosen one yet
	Bytes   uint64 // of its copy, without encoded blocks
	Encoded uint64 // the encoded blocks of its copy, as guests see them
	Shards  uint64
}

// Locator returns a function that finds a group on the node's working drives. It chooses none.
func (n *Node) Locator() func(state.GroupID) Location {
	disks := n.stores.disks()
	return func(id state.GroupID) (at Location) {
		home, _ := n.stores.homes.Load(id)
		found := false // its copy
		for _, d := range disks {
			if d.store == nil || d.State == DiskFailed {
				continue
			}
			if shards := d.store.Shards().GroupBytes(uint32(id)); shards > 0 {
				at.Drive, at.Shards = cmp.Or(at.Drive, d.UUID), at.Shards+uint64(shards)
			}
			if found || home != nil && home != d.store {
				continue
			}
			if totals, held := d.store.TotalsIn(objstore.GroupID(id)); held || home != nil {
				at.Drive, at.Bytes, at.Encoded, found = d.UUID, uint64(totals.Plain), uint64(totals.Encoded), true
			}
		}
		return at
	}
}
