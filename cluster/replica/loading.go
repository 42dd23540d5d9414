package replica

import (
	"errors"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// loading is a request that waits for the primary's drive, without a number (R29). Afterwards it is
// judged again like a parked one. Other requests overtake it, which R15 allows: a client has only
// one unanswered change for a block.
type loading struct {
	r     *wire.Request
	data  *objstore.Group
	since uint64 // the group's last entry when the load began
	edges []edge
}

// edge is a block of which a request changes only a part, as it was read.
type edge struct {
	block int
	bytes []byte
	err   error
	runs  []objstore.EncodedRun // where it was, if it was decoded
}

// tablesFor is what a request needs in memory. Only reads of pending objects ask. mu is held.
func (l *leading) tablesFor(r *wire.Request, v *view) tables {
	invariant.Held(&l.mu)
	t := tables{key: objstore.Key(r.IO.Key), chain: v.chain(r.IO.Vid), file: r.Kind == wire.KindExtents}
	t.first, t.count = blocksOf(&r.IO)
	if v.fills != nil && v.pendingIn(r.IO.Vid, t.key) != nil {
		t.file = true // F1 looks at its extents
	} else if r.Kind == wire.KindWrite {
		t.file = l.local.store.Large(t.count * objstore.BlockSize)
		if (r.IO.Off|r.IO.Len)%objstore.BlockSize == 0 {
			t.chain, t.count = t.chain[:1], 0
		}
	}
	return t
}

// edgesOf lists the blocks that a request has to be merged into.
func edgesOf(r *wire.Request) (list []edge) {
	if r.Kind != wire.KindWrite && r.Kind != wire.KindZero {
		return nil
	}
	for _, at := range []uint32{r.IO.Off, r.IO.Off + r.IO.Len} {
		block := int(at / objstore.BlockSize)
		if at%objstore.BlockSize != 0 && (len(list) == 0 || list[0].block != block) {
			list = append(list, edge{block: block, bytes: make([]byte, objstore.BlockSize)})
		}
	}
	return list
}

// justLoaded says that a request is being handled right after its load. mu is held.
func (l *leading) justLoaded(r *wire.Request) bool { return l.loaded != nil && l.loaded.r == r }

// hasTables says that a request can be done now; otherwise its load has begun. A request that was
// just loaded is always done, so that a small cache cannot starve it. mu is held.
func (l *leading) hasTables(r *wire.Request, v *view, b *wire.Batch) bool {
	invariant.Held(&l.mu)
	if l.tablesFor(r, v).in(l.local.data) || l.justLoaded(r) {
		return true
	}
	if r.Kind != wire.KindExtents && r.Kind != wire.KindRead && !l.secondariesDefer(r, v) {
		l.announce(&r.IO, b)
	}
	l.loadLater(r, v, b)
	return false
}

// secondariesDefer guesses from our own copy whether they can take a request without its tables
// (store rule 37). They cannot if they have other tables of the object in memory. mu is held.
func (l *leading) secondariesDefer(r *wire.Request, v *view) bool {
	t := l.tablesFor(r, v)
	return r.Kind == wire.KindWrite && !t.file && !l.local.data.Loaded(t.key, nil, false) && !l.local.store.Space().NearFull
}

// loadLater has a goroutine load a request's tables and edges. mu is held.
func (l *leading) loadLater(r *wire.Request, v *view, b *wire.Batch) {
	invariant.Held(&l.mu)
	if len(l.loads) >= parkedMax {
		l.refuse(r, wire.StatusBusy, b)
		return
	}
	x := &loading{r: r, data: l.local.data, since: l.log.last, edges: edgesOf(r)}
	l.loads = append(l.loads, x)
	ld, t := l.e.disks.loader(l.local.store), l.tablesFor(r, v)
	chain := v.chain(r.IO.Vid)
	l.e.wg.Go(func() { // r may be answered and reused meanwhile
		ld.load(x.data, t)
		for i := range x.edges {
			e := &x.edges[i]
			ld.slots <- struct{}{}
			e.err = x.data.Read(t.key, chain, e.block, 1, e.bytes, nil, false)
			<-ld.slots
			if errors.Is(e.err, objstore.ErrEncoded) {
				e.runs, e.err = l.readRuns(l.e.ctx, x.data, t.key, chain, e.block, e.bytes, nil)
				l.awaitShards(e.err)
			}
		}
		l.loadDone(x)
	})
}

// loadDone handles a request again, unless it was refused when the grant ended.
func (l *leading) loadDone(x *loading) {
	var b wire.Batch
	defer b.End()
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := slices.Index(l.loads, x); i >= 0 {
		l.loads = slices.Delete(l.loads, i, i+1)
		l.loaded = x
		l.handleParked(x.r, &b)
		l.loaded = nil
	}
}

// readEdge reads a block as it is after all entries so far. It uses the request's load if no entry
// has changed the block since. ErrWouldBlock and ErrEncoded ask for a load. mu is held.
func (l *leading) readEdge(r *wire.Request, v *view, block int, dst []byte) error {
	invariant.Held(&l.mu)
	key := objstore.Key(r.IO.Key)
	if x := l.loaded; l.justLoaded(r) && x.data == l.local.data {
		changed := x.data.ChangedSince(key, x.since)
		i := slices.IndexFunc(x.edges, func(e edge) bool { return e.block == block })
		if i >= 0 && (x.since == l.log.last || changed != nil && !changed[block]) {
			copy(dst, x.edges[i].bytes)
			return x.edges[i].err
		}
		if i >= 0 && x.edges[i].stillEncoded(x.data, key, v.chain(r.IO.Vid), dst) {
			copy(dst, x.edges[i].bytes)
			return nil
		}
	}
	return l.local.data.Read(key, v.chain(r.IO.Vid), block, 1, dst, nil, true)
}
