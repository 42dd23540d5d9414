package replica

import (
	"errors"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// ownLoad follows the reads from secondaries that block threads on this node's drives. If those are
// slower than a network, reads beyond ownColdMax go to their primaries, so that a client with a
// deep queue still uses the drives of all nodes. Reads in a drive's read queue do not count.
type ownLoad struct {
	blocked atomic.Int32
	slow    atomic.Int32 // recent slow reads less fast ones, from 0 to 2*ownColdMax
}

const (
	ownColdMax = 8

	// The network that drives are compared with: 1 Gbit/s, and a millisecond for a request.
	networkDelay   = time.Millisecond
	networkPerByte = 8 * time.Nanosecond
)

func (o *ownLoad) full() bool {
	n := o.blocked.Load()
	return n >= readersMax || n >= ownColdMax && o.slow.Load() > ownColdMax
}

// begin counts a read until end is called.
func (o *ownLoad) begin(bytes uint32) (end func()) {
	began, queued := time.Now(), o.blocked.Add(1)
	return func() {
		queued = max(queued, o.blocked.Add(-1)+1)
		step := int32(-1)
		if time.Since(began)/time.Duration(queued) > networkDelay+time.Duration(bytes)*networkPerByte {
			step = 1
		}
		o.slow.Store(min(max(o.slow.Load()+step, 0), 2*ownColdMax)) // a lost step does no harm
	}
}

// readOwnFrame answers a read that came with FlagOwn.
func (e *Engine) readOwnFrame(r *wire.Request, b *wire.Batch) {
	r.Flags = wire.FlagOwn
	if r.Mark.Parse(r.IO.CRCs) != nil || !inObject(&r.IO) || e.agreed().Group(state.GroupID(r.Group)) == nil {
		r.Status, r.Message = wire.StatusInvalid, "a read from a secondary needs a mark, a group and a range within an object"
		b.Complete(r)
		return
	}
	e.ReadOwn(r, b)
}

// ReadOwn answers a read from a secondary (R26).
func (e *Engine) ReadOwn(r *wire.Request, b *wire.Batch) {
	g, v := e.group(state.GroupID(r.Group)), e.inUse.view()
	var data *objstore.Group
	if !e.ownLoad.full() && g.mayReadOwn(r, v) && g.tryLock() {
		data = g.asMarked(r)
		g.mu.Unlock()
	}
	if data == nil {
		e.answerOwn(r, false, nil, b)
		return
	}
	cold, err := tryFetch(data, r, v)
	if mustFetch(err) {
		g.readOwnLater(r, v, data, cold, errors.Is(err, objstore.ErrEncoded), b)
		return
	}
	// The bytes were fetched without a lock, so the object or the copy may have changed.
	valid := err == nil && g.tryLock()
	if valid {
		valid = g.asMarked(r) == data
		g.mu.Unlock()
	}
	e.answerOwn(r, valid, err, b)
}

// tryLock takes mu unless that means waiting: its holder may wait for the drive.
func (g *group) tryLock() bool {
	for range 4 {
		if g.mu.TryLock() {
			return true
		}
		runtime.Gosched()
	}
	return false
}

// mayReadOwn says that the map allows the read, and has this node in sync in the mark's term.
func (g *group) mayReadOwn(r *wire.Request, v *view) bool {
	sg := v.m.Group(g.id)
	return sg != nil && sg.Term == r.Mark.Term && isMember(sg.InSync, g.e.self()) && len(sg.Disputed) == 0 &&
		v.m.Index >= max(r.Mark.Index, r.IO.Index) && v.admit(&r.IO) == wire.StatusOK &&
		v.m.GroupFor(v.m.VDI(r.IO.Vid), objstore.Key(r.IO.Key).Index()) == g.id && g.e.cfg.Leased() &&
		v.pendingIn(r.IO.Vid, objstore.Key(r.IO.Key)) == nil // F1
}

// reaching returns our copy if it is whole and has every entry that the client has seen; else nil.
// mu is held.
func (g *group) reaching(mark wire.Mark) *objstore.Group {
	behind := g.log.last < max(mark.Commit, mark.Last)
	if g.following == nil || g.fence != mark.Term || g.local.state != whole || behind || g.local.store.Slow() {
		return nil
	}
	return g.local.data
}

// asMarked returns our copy if it has the request's object exactly as it was at the mark; else nil.
// mu is held.
func (g *group) asMarked(r *wire.Request) *objstore.Group {
	invariant.Held(&g.mu)
	data := g.reaching(r.Mark)
	if data == nil {
		return nil
	}
	changed := data.VersionOf(objstore.Key(r.IO.Key)).LSN // store rule 10
	if changed == 0 {
		changed = g.log.last // the object is missing, and any entry may have deleted it
	}
	if changed > r.Mark.Commit {
		return nil
	}
	return data
}

// readOwnLater waits for the drive in its read queue, or else in a goroutine.
func (g *group) readOwnLater(r *wire.Request, v *view, data *objstore.Group, cold *objstore.ColdRead, encoded bool, b *wire.Batch) {
	end := func() {}
	if cold == nil && !encoded { // the primary would have to ask the same holders
		end = g.e.ownLoad.begin(r.IO.Len)
	}
	g.mu.Lock()
	r.Came = g.e.due.looked.Load()
	g.fetch(r)
	g.mu.Unlock()
	done := func(err error, b *wire.Batch) {
		end()
		g.fetched(r)
		valid := err == nil && g.asMarked(r) == data
		g.mu.Unlock()
		g.e.answerOwn(r, valid, err, b)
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

// answerOwn answers with the bytes in Dst, or sends the client to the primary. err is the fetch's.
func (e *Engine) answerOwn(r *wire.Request, valid bool, err error, b *wire.Batch) {
	if valid {
		r.Status = wire.StatusOK
		e.Stats.Reads.Add(1)
		e.Stats.ReadBytes.Add(int64(r.IO.Len))
		e.Stats.OwnReads.Add(1)
		b.Read(int(r.IO.Len))
		e.Stats.OwnReadBytes.Add(int64(r.IO.Len))
	} else {
		r.Status = wire.StatusNotPrimary
		e.Stats.OwnRefused.Add(1)
	}
	if bad, ok := errors.AsType[*objstore.BlockError](err); ok {
		e.Rotten(bad)
	}
	b.Complete(r)
}
