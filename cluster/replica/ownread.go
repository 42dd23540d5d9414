package replica

import (
	"errors"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// ownColdMax is how many reads from secondaries may block threads on this node's drives. Further
// reads go to their primaries, so that a client with a deep queue still uses the drives of all
// nodes. Reads in a drive's read queue do not count: such a drive is faster than the network.
const ownColdMax = 8

// ReadOwn answers a read of a client in this process from a secondary (R26). It saves two messages
// and two wake-ups, which are most of what a read costs.
func (e *Engine) ReadOwn(r *wire.Request, b *wire.Batch) {
	r.Status = wire.StatusNotPrimary
	g, v := e.group(state.GroupID(r.Group)), e.inUse.view()
	var data *objstore.Group
	if e.ownCold.Load() < ownColdMax && g.mayReadOwn(r, v) {
		data = g.reaching(r.Mark)
	}
	if data == nil || !unchanged(data, r) {
		b.Complete(r)
		return
	}
	cold, err := tryFetch(data, r, v)
	if mustFetch(err) {
		g.readOwnLater(r, v, data, cold, errors.Is(err, objstore.ErrEncoded), b)
		return
	}
	g.readOwnDone(r, data, err, b)
}

// mayReadOwn says that the map allows the read, and has this node in sync in the mark's term.
func (g *group) mayReadOwn(r *wire.Request, v *view) bool {
	sg := v.m.Group(g.id)
	return sg != nil && sg.Term == r.Mark.Term && isMember(sg.InSync, g.e.self()) &&
		v.m.Index >= max(r.Mark.Index, r.IO.Index) && v.admit(&r.IO) == wire.StatusOK &&
		g.isHome(v.m, v.m.VDI(r.IO.Vid)) && g.e.cfg.Leased()
}

// reaching returns our copy if it is whole and has every entry that the client has seen; else nil.
func (g *group) reaching(mark wire.Mark) *objstore.Group {
	if !g.mu.TryLock() { // its holder may wait for the disk
		return nil
	}
	defer g.mu.Unlock()
	behind := g.log.last < max(mark.Commit, mark.Last)
	if g.following == nil || g.fence != mark.Term || g.local.state != whole || behind || g.local.store.Slow() {
		return nil
	}
	return g.local.data
}

// unchanged says that no entry beyond the mark has changed the object (store rule 10). A missing
// object has no version: such an entry may have deleted it.
func unchanged(data *objstore.Group, r *wire.Request) bool {
	lsn := data.VersionOf(objstore.Key(r.IO.Key)).LSN
	return lsn != 0 && lsn <= r.Mark.Commit
}

// readOwnLater waits for the drive in its read queue, or else in a goroutine.
func (g *group) readOwnLater(r *wire.Request, v *view, data *objstore.Group, cold *objstore.ColdRead, encoded bool, b *wire.Batch) {
	var weight int32
	if cold == nil && !encoded { // the primary would have to ask the same holders
		weight = 1
	}
	g.e.ownCold.Add(weight)
	g.mu.Lock()
	r.Came = g.e.due.looked.Load()
	g.fetch(r)
	g.mu.Unlock()
	done := func(err error, b *wire.Batch) {
		g.e.ownCold.Add(-weight)
		g.fetched(r)
		g.mu.Unlock()
		g.readOwnDone(r, data, err, b)
	}
	blocking := func() error {
		if v.m.CodeOf(g.id).Encodes() {
			return g.fetchDecoding(data, r, v)
		}
		return fetch(data, r, v, false)
	}
	if encoded {
		if small := g.findSmallRead(data, r, v); small != nil {
			g.awaitShard(small, b, done, blocking)
			return
		}
	}
	g.awaitRead(cold, done, blocking)
}

// readOwnDone answers a read whose bytes were fetched without a lock, unless the copy or the object
// changed meanwhile.
func (g *group) readOwnDone(r *wire.Request, data *objstore.Group, err error, b *wire.Batch) {
	if err == nil && unchanged(data, r) && g.reaching(r.Mark) == data {
		r.Status = wire.StatusOK
		g.e.Stats.Reads.Add(1)
		g.e.Stats.ReadBytes.Add(int64(r.IO.Len))
	}
	if bad, ok := errors.AsType[*objstore.BlockError](err); ok {
		g.e.Rotten(bad)
	}
	b.Complete(r)
}
