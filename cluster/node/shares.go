package node

import (
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Locator returns a function that finds a group's drive, by its UUID, and the group's bytes there.
// The UUID is empty if the group has no working drive yet. The function chooses none.
func (n *Node) Locator() func(state.GroupID) (drive string, bytes uint64) {
	disks := n.stores.disks()
	return func(id state.GroupID) (string, uint64) {
		home, _ := n.stores.homes.Load(id)
		for _, d := range disks {
			if d.store == nil || d.State == DiskFailed || home != nil && home != d.store {
				continue
			}
			if bytes, held := d.store.BytesIn(objstore.GroupID(id)); held || home != nil {
				return d.UUID, uint64(bytes)
			}
		}
		return "", 0
	}
}
