package replica

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// A replica stores only what its own cluster map accounts for.
//
// R27: its data is never ahead of its map, so that its directory alone is enough to read the data.
// Every entry names the map index that it rests on, its basis. A replica whose map is older
// refuses the entry, and the primary sends it again. Before an object is copied, the primary waits
// for the replica's map.
//
// R28: it frees nothing that its map still needs. The primary asks its members before it numbers
// an entry that frees or merges, so a primary with a wrong map does not even free its own copy.
// Otherwise the next resync would carry the loss to the others.

// mapCheckRetry is how long a primary waits before it asks again a replica whose map is behind.
const mapCheckRetry = 5 * time.Millisecond

// errMapsDiffer says that a replica's map forbids what ours allows, although it is not older.
var errMapsDiffer = errors.New("the cluster maps of two nodes differ")

// basis is a map index from which on a VDI and the transfer of its family are as they are now.
func (v *view) basis(vid uint32) uint64 {
	if index, ok := v.bases.Load(vid); ok {
		return index.(uint64)
	}
	v.bases.Store(vid, v.changed)
	return v.changed
}

// keepBases takes over the bases of VDIs that have not changed since the view before. Writes to
// them then do not wait for the replicas' maps when other VDIs change.
func (v *view) keepBases(old *view) {
	old.bases.Range(func(key, index any) bool {
		vid := key.(uint32)
		if d := v.m.VDI(vid); d != nil && d == old.m.VDI(vid) && v.m.TransferOf(d.Root) == old.m.TransferOf(d.Root) {
			v.bases.Store(key, index)
		}
		return true
	})
}

// accountsFor says that the map knows what an entry of a group rests on, and allows it.
func (v *view) accountsFor(id state.GroupID, en *objstore.Entry, basis uint64) bool {
	if max(basis, en.Gen) > v.m.Index {
		return false
	}
	return v.allows(id, en)
}

// allows says that an entry frees nothing that a living VDI reads in this group.
func (v *view) allows(id state.GroupID, en *objstore.Entry) bool {
	layer := state.VidGen{Vid: en.Vid, Gen: en.Gen}
	switch en.Kind {
	case objstore.KindFree, objstore.KindDelete:
		return v.frees().MayDrop(layer, id)
	case objstore.KindMerge:
		return v.frees().MayMerge(layer, state.VidGen{Vid: en.Into, Gen: en.IntoGen})
	case objstore.KindMergeDown:
		return v.frees().MayMergeDown(layer, state.VidGen{Vid: en.Into, Gen: en.IntoGen})
	}
	return true
}

// answerMapCheck is the replica's end of checkMap.
func (g *group) answerMapCheck(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	var m wire.MapCheck
	if err := m.Parse(f.Meta); err != nil {
		g.e.refuse(c, f, wire.StatusInvalid, err, b)
		return
	}
	v := g.e.inUse.view()
	if m.Index > v.m.Index {
		g.e.answer(c, f, wire.StatusBehind, nil, b)
		return
	}
	for heads := m.Heads; len(heads) > 0; {
		en, n, err := objstore.ParseHead(heads)
		if err == nil && !v.allows(g.id, &en) {
			err = fmt.Errorf("its map at index %d does not allow the %v of layer %06x", v.m.Index, en.Kind, en.Vid)
		}
		if err != nil {
			g.e.refuse(c, f, wire.StatusInvalid, err, b)
			return
		}
		heads = heads[n:]
	}
	g.e.answer(c, f, wire.StatusOK, nil, b)
}

// checkMap waits until a member's map has all VDIs as ours has them, and asks whether it allows
// the entries. A member whose map stays behind is suspected, like one that does not answer (R8).
func (l *leading) checkMap(ctx context.Context, m *member, frees []objstore.Entry) error {
	v := l.e.inUse.view()
	if len(frees) == 0 && m.mapIndex.Load() >= v.changed {
		return nil
	}
	meta := (&wire.MapCheck{Index: v.changed}).Append(nil)
	for i := range frees {
		meta = frees[i].AppendHead(meta)
	}
	for end := time.Now().Add(replicaSilenceMax); time.Now().Before(end); {
		switch a, err := l.ask(ctx, m, wire.KindMapCheck, 0, meta, nil, nil); {
		case err == nil:
			m.mapIndex.Store(v.changed)
			return nil
		case a.Status == wire.StatusInvalid:
			return fmt.Errorf("%w: %w", errMapsDiffer, err)
		case a.Status != wire.StatusBehind:
			return err
		}
		if err := wait.Sleep(ctx, mapCheckRetry); err != nil {
			return err
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.ended() {
		l.suspect(m)
	}
	return fmt.Errorf("the cluster map of node %d has not reached index %d", m.Node, v.changed)
}

// checkFrees returns nil if the maps of all in-sync members allow these entries.
func (l *leading) checkFrees(ctx context.Context, frees ...objstore.Entry) error {
	ctx, cancel := context.WithTimeout(ctx, 2*replicaSilenceMax) // other groups wait meanwhile
	defer cancel()
	l.mu.Lock()
	members := l.inSyncMembers()
	l.mu.Unlock()
	for _, m := range members {
		err := l.checkMap(ctx, m, frees)
		if errors.Is(err, errMapsDiffer) {
			l.e.log.sparsely("data is not freed, because a replica still needs it", m.Node, l.id, err)
		}
		if err != nil {
			return blame(err, m.Node)
		}
	}
	return nil
}

// CheckedDrops has the drop of each layer checked once, however many objects have that layer.
type CheckedDrops map[state.VidGen]bool

// Check is Tenure.CheckFrees, unless that has allowed the layer's drop before.
func (done CheckedDrops) Check(ctx context.Context, t *Tenure, drop objstore.Entry) error {
	layer := state.VidGen{Vid: drop.Vid, Gen: drop.Gen}
	if done[layer] {
		return nil
	}
	err := t.CheckFrees(ctx, drop)
	done[layer] = err == nil
	return err
}
