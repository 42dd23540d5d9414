package replica

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// The trash gives way to guests. A node whose drive runs short of space has the oldest items purged
// that hold data on that drive. A write that finds no space meanwhile is retried instead of failed.

const (
	// trashWait is how long writes wait for the next purge, and for its space, before they fail.
	trashWait = 10 * time.Second
	// shortMargin is the least free space that a drive should have. It is above RoomMargin, where
	// primaries begin to refuse writes.
	shortMargin = RoomMargin + 2*objstore.ObjectSize
)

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
	if has, _ := c.e.trash.follow(m); !has {
		return
	}
	drives := map[*objstore.Store][]*group{}
	c.e.eachGroup(func(g *group) {
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.local.data != nil {
			drives[g.local.store] = append(drives[g.local.store], g)
		}
	})
	for store, groups := range drives {
		if store.Err() != nil || shortage(store.Space()) == 0 {
			c.e.disks.room(store).enough.set()
			continue
		}
		// In this order no freed block is missed: it is still used, or the checkpoint returns its
		// space. A missed block would cost more trash than necessary.
		m, used := c.e.agreed(), usedIn(groups)
		if len(toPurge(m, used, shortage(store.Space()))) == 0 {
			c.e.disks.room(store).enough.set()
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

// usedIn is how many bytes each vid holds in some groups.
func usedIn(groups []*group) map[uint32]int64 {
	used := map[uint32]int64{}
	for _, g := range groups {
		g.mu.Lock()
		if g.local.data != nil {
			for vid, u := range g.local.data.UsedAll {
				used[vid] += u.Present * objstore.BlockSize
			}
		}
		g.mu.Unlock()
	}
	return used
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

// purge proposes the purge of items, and waits until this node's map shows it.
func (c *collector) purge(items []state.TrashItem) {
	var ids []uint64
	for _, it := range items {
		ids = append(ids, it.ID)
	}
	ctx, cancel := context.WithTimeout(c.e.ctx, trashWait)
	defer cancel()
	res, err := c.e.cfg.Propose(ctx, &state.Command{ID: rand.Text(), Time: time.Now(), PurgeTrash: &state.PurgeTrash{Items: ids}})
	if err != nil {
		return // the next round tries again
	}
	if res.Code == state.OK {
		c.e.log.Warn("a drive is nearly full: purged the oldest trash early", "items", len(items),
			"oldest", fmt.Sprintf("%s (%d)", items[0].Name, items[0].ID), "next", "add space: see `sheep node disk list`")
	}
	c.e.waitApplied(ctx, res.Index)
}

// trashWatch tells whether the trash may still make room for a write.
type trashWatch struct {
	mu     sync.Mutex
	seen   *state.Map
	count  int       // VDIs in its trash
	shrank time.Time // when that number last fell

	first, last time.Time // of the present run of writes without space
}

// follow says whether the trash holds anything, and whether it has shrunk lately.
func (w *trashWatch) follow(m *state.Map) (has, shrinking bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.seen == nil || m.Index > w.seen.Index && !sameVDIs(m.VDIs, w.seen.VDIs) {
		count := 0
		for _, v := range m.VDIs {
			if v.Trash != nil {
				count++
			}
		}
		if count < w.count {
			w.shrank = time.Now()
		}
		w.seen, w.count = m, count
	}
	return w.count > 0, !w.shrank.IsZero() && time.Since(w.shrank) < trashWait
}

// worthRetrying is called for each write that found no space. The wait is bounded, because the
// trash may hold nothing on the drive that is full.
func (w *trashWatch) worthRetrying(m *state.Map) bool {
	has, shrinking := w.follow(m)
	if !has && !shrinking {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if now.Sub(w.last) > trashWait {
		w.first = now
	}
	w.last = now
	return shrinking || now.Sub(w.first) < trashWait
}
