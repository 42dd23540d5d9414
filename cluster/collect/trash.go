package collect

import (
	"fmt"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// The trash gives way to guests. A node whose drive runs short of space purges the oldest items
// that hold data on that drive. Replication retries the writes that find no space meanwhile.

// shortMargin is the least free space that a drive should have. It is above RoomMargin, where
// primaries begin to refuse writes.
const shortMargin = replica.RoomMargin + 2*objstore.ObjectSize

// shortage is how many bytes a drive should get back; 0: it has enough.
func shortage(sp objstore.Space) int64 {
	if !sp.NearFull && sp.Free >= shortMargin {
		return 0
	}
	// It is at least one byte, since a drive may also be short of inodes.
	return max(1, max(sp.NearFullBelow(), shortMargin)-sp.Free)
}

// yieldTrash purges trash for each drive of this node that is short of space.
func (c *collector) yieldTrash(m *state.Map) {
	if !c.rt.HasTrash(m) {
		return
	}
	for _, drive := range c.rt.Drives() {
		store := drive.Store
		if store.Err() != nil || shortage(store.Space()) == 0 {
			c.hadRoom[store] = time.Now()
			continue
		}
		// In this order no freed block is missed: it is still used, or the checkpoint returns its
		// space. A missed block would cost more trash than necessary.
		m, used := c.rt.Map(), drive.Used()
		if len(toPurge(m, used, shortage(store.Space()))) == 0 {
			c.hadRoom[store] = time.Now()
			continue
		}
		if c.awaitsEncoder(store) || store.Checkpoint() != nil {
			continue
		}
		if items := toPurge(m, used, shortage(store.Space())); len(items) > 0 {
			c.purge(items)
		}
	}
}

// awaitsEncoder says that a drive's shortage is too recent to purge the trash for it. With codes,
// space comes back later than the collector reports, and the encoder may bring enough.
func (c *collector) awaitsEncoder(s *objstore.Store) bool {
	return c.rt.HasCodes() && time.Since(c.hadRoom[s]) < replica.GainLag
}

// toPurge chooses the oldest items that, with what is being freed already, hold need bytes. Some of
// these bytes may turn out to be merged instead of freed. Then a later call chooses more.
func toPurge(m *state.Map, used map[uint32]int64, need int64) (items []state.TrashItem) {
	counted := map[uint32]bool{}
	for _, s := range m.CollectSteps() {
		counted[s.VDI.Vid] = true
		need -= used[s.VDI.Vid]
	}
	for _, b := range m.Bases() {
		switch b.Work {
		case state.BaseRelease:
			counted[b.VDI.Vid] = true
			need -= used[b.VDI.Vid]
		case state.BaseMerge: // the base stays, and loses only the blocks that its heir overwrote
			need -= min(used[b.VDI.Vid], used[b.Heir.Vid])
		}
	}
	for _, it := range m.Trash() {
		if need <= 0 {
			break
		}
		if m.TransferOf(it.Last().Root) != nil { // the collector waits for the transfer
			continue
		}
		var bytes int64
		for _, v := range it.VDIs {
			// Purged ancestors may stay only for this item's sake.
			for ; v != nil && !counted[v.Vid] && (v.Dead() || v.Trash != nil && v.Trash.ID == it.ID); v = m.VDI(v.Parent) {
				counted[v.Vid] = true
				bytes += used[v.Vid]
			}
		}
		if bytes > 0 {
			items, need = append(items, it), need-bytes
		}
	}
	return items
}

// purge proposes the purge of items, and waits until this node's map shows it. If that fails, the
// next round tries again.
func (c *collector) purge(items []state.TrashItem) {
	var ids []uint64
	for _, it := range items {
		ids = append(ids, it.ID)
	}
	res, _, err := c.rt.Propose(&state.Command{PurgeTrash: &state.PurgeTrash{Items: ids}}, proposeTimeout)
	if err == nil && res.Code == state.OK {
		c.rt.Log.Warn("a drive is nearly full: purged the oldest trash early", "items", len(items),
			"oldest", fmt.Sprintf("%s (%d)", items[0].Name, items[0].ID), "next", "add space: see `sheep node disk list`")
	}
}
