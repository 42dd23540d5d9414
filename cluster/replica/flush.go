package replica

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/internal/load"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// flushState makes what is committed durable on every in-sync replica, in rounds: one under way,
// everybody who comes meanwhile shares the next.
//
// The round for a write with FUA begins ahead of its commit: the question follows the entry in the
// same packet, which saves a round trip. Each replica answers how far it had the log, and the round
// covers only what all of them had.
//
// While the set is low, no round begins and none counts. The group may go on from the copy of a
// member that is gone, so nothing is durable that this member has not synced (R10).
type flushState struct {
	round *flushRound
	next  []flushWaiter
}

type flushWaiter struct {
	r   *wire.Request
	lsn uint64
}

type flushRound struct {
	commit  uint64        // at its beginning: it makes at least that durable
	upTo    uint64        // and at most this
	gauge   *load.Gauge   // measures it
	began   time.Duration // since start
	waiters []flushWaiter
	local   bool             // our own journal is still to come
	members []*member        // whose answers are still to come
	retry   map[*member]bool // asked in vain: to be asked again
}

// flush answers r once all that is committed now is durable (invariant 2). mu is held.
func (l *leading) flush(r *wire.Request, b *wire.Batch) {
	l.e.Stats.Flushes.Add(1)
	r.Done = wire.Done{Term: l.term, LSN: l.log.commit}
	l.flushes.add(l, r, l.log.commit, b)
}

func (f *flushState) add(l *leading, r *wire.Request, lsn uint64, b *wire.Batch) {
	if lsn <= l.durable {
		r.Status = wire.StatusOK
		b.Complete(r)
		return
	}
	f.next = append(f.next, flushWaiter{r, lsn})
	l.stir()
	f.start(l, b)
}

// start begins a round if none is under way and somebody waits.
func (f *flushState) start(l *leading, b *wire.Batch) {
	if f.round == nil && len(f.next) > 0 && !l.low() {
		f.begin(l, l.log.commit, b)
	}
}

// idle says that no round is under way and nobody waits for one.
func (f *flushState) idle() bool { return f.round == nil && len(f.next) == 0 }

// mayGoAhead says that a round may begin for entries that are not committed. mu is held.
func (f *flushState) mayGoAhead(l *leading) bool {
	return f.round == nil && !slices.ContainsFunc(l.members, func(m *member) bool { return m.membership != inSync })
}

// begin begins a round for the entries up to upTo, which are staged here.
func (f *flushState) begin(l *leading, upTo uint64, b *wire.Batch) {
	rd := &flushRound{commit: l.log.commit, upTo: upTo, waiters: f.next, local: true, retry: map[*member]bool{}}
	f.round, f.next = rd, nil
	for _, m := range l.members {
		if l.mustSync(m) {
			rd.members = append(rd.members, m)
		}
	}
	rd.gauge = l.e.pace.Flushes(len(rd.members))
	rd.began = rd.gauge.Begin(l.e.now())
	for _, m := range rd.members {
		rd.ask(l, m, b)
	}
	f.syncHere(l, rd, b)
}

// syncHere makes our own journal durable. mu is held.
func (f *flushState) syncHere(l *leading, rd *flushRound, b *wire.Batch) {
	b.Sync(disk{l.local.store, l.e}, &syncedHere{l, rd, l.local.store})
}

// syncedHere goes on with a round whose part here is done.
type syncedHere struct {
	l     *leading
	rd    *flushRound
	store *objstore.Store
}

func (d *syncedHere) Synced(err error, b *wire.Batch) {
	l, f := d.l, &d.l.flushes
	if err != nil && l.e.ctx.Err() != nil {
		return
	}
	l.e.diskFailed(err)
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case err == nil:
		d.rd.local = false
		f.finish(l, d.rd, b)
	case f.round == d.rd && l.local.store != nil && l.local.store != d.store:
		// the group moved to another disk meanwhile, which has all of it
		f.syncHere(l, d.rd, b)
	} // else the round never ends: the others go on without us
}

// syncedFor answers a primary that asked us to make a group durable.
type syncedFor struct {
	g     *group
	c     *wire.Conn
	h     wire.Header // of the answer
	store *objstore.Store
	last  uint64 // what we held then
}

func (d *syncedFor) Synced(err error, b *wire.Batch) {
	if err != nil {
		if d.askNewDisk(b) {
			return
		}
		d.g.e.diskFailed(err)
		d.h.Status = wire.StatusFailed
	}
	d.c.Send(&d.h, binary.LittleEndian.AppendUint64(nil, d.last), nil, nil)
	b.Flush(d.c)
}

// askNewDisk asks the disk that the group has moved to meanwhile, if it has. That disk holds all
// that the old one held, as long as only the same primary's stream came in between.
func (d *syncedFor) askNewDisk(b *wire.Batch) bool {
	g := d.g
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.e.ctx.Err() != nil || g.local.store == nil || g.local.store == d.store || g.fence != d.h.Term || g.local.syncing() || g.log.last < d.last {
		return false
	}
	d.store = g.local.store
	b.Sync(disk{d.store, d.g.e}, d)
	return true
}

// disk is a store of ours as a batch sees it. A handful of frames may want several groups durable:
// that costs one sync of their disk, and each gets its answer. A group may have moved to another
// disk by then, and this one may be closed.
type disk struct {
	store *objstore.Store
	e     *Engine
}

// groupSynced is what the list of a disk's Sync consists of.
type groupSynced interface{ groupID() state.GroupID }

func (d *syncedHere) groupID() state.GroupID { return d.l.id }
func (d *syncedFor) groupID() state.GroupID  { return d.g.id }

// Sync waits only for the groups that asked (store rule 28).
func (d disk) Sync(list []wire.Synced) {
	ids := make([]objstore.GroupID, len(list))
	for i, x := range list {
		ids[i] = objstore.GroupID(x.(groupSynced).groupID())
	}
	d.store.SyncGroups(ids, func(err error) { synced(list, err) })
}

func synced(list []wire.Synced, err error) {
	var b wire.Batch
	for _, x := range list {
		x.Synced(err, &b)
	}
	b.End()
}

// ask has a replica make the group durable.
func (rd *flushRound) ask(l *leading, m *member, b *wire.Batch) {
	delete(rd.retry, m)
	h := wire.Header{Kind: wire.KindSync, Group: uint32(l.id), Term: l.term, From: l.e.self().Inc, To: m.Inc}
	p := m.peer()
	p.syncs.Add(1)
	ok := p.call(&h, nil, nil, nil, syncSilenceMax, func(a *wire.Frame, b *wire.Batch) {
		p.syncs.Add(-1)
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.flushes.round != rd {
			return
		}
		if a == nil || a.Status != wire.StatusOK {
			// asked again by setChanged or pump, unless the set goes on without it
			rd.retry[m] = true
			if a != nil && a.Status == wire.StatusFailed {
				l.suspect(m)
			}
			return
		}
		rd.limit(a.Meta)
		rd.drop(m)
		l.flushes.finish(l, rd, b)
	}, b)
	if !ok {
		p.syncs.Add(-1)
		rd.retry[m] = true
	}
}

// limit takes from a replica's answer how far it had the log.
func (rd *flushRound) limit(meta []byte) {
	had := rd.commit
	if len(meta) == 8 {
		had = max(had, binary.LittleEndian.Uint64(meta))
	}
	rd.upTo = min(rd.upTo, had)
}

func (rd *flushRound) drop(m *member) {
	for i, x := range rd.members {
		if x == m {
			rd.members = append(rd.members[:i], rd.members[i+1:]...)
			return
		}
	}
}

// finish answers the round when all have answered. mu is held.
func (f *flushState) finish(l *leading, rd *flushRound, b *wire.Batch) {
	invariant.Held(&l.mu)
	if f.round != rd || rd.local || len(rd.members) > 0 {
		return
	}
	if !l.serves() {
		return
	}
	if !l.e.cfg.Leased() { // invariant 4: answered when we have it again, or never
		l.leaseOut = true
		return
	}
	f.round = nil
	rd.gauge.Record(rd.began, l.e.now())
	if !l.low() {
		l.durable = max(l.durable, min(rd.upTo, l.log.commit))
		l.tellFlushedLater()
	}
	waiters := append(rd.waiters, f.next...)
	f.next = nil
	for _, w := range waiters {
		if w.lsn > l.durable {
			f.next = append(f.next, w)
			continue
		}
		w.r.Status = wire.StatusOK
		b.Complete(w.r)
	}
	f.start(l, b)
}

// setChanged lets a round go on without replicas that no longer count, and asks those again that
// did not answer. It begins the round that a low set held back. mu is held.
func (f *flushState) setChanged(l *leading, b *wire.Batch) {
	invariant.Held(&l.mu)
	rd := f.round
	if rd == nil {
		f.start(l, b)
		return
	}
	for i := 0; i < len(rd.members); {
		if m := rd.members[i]; !l.mustSync(m) || l.member(m.Member) != m {
			delete(rd.retry, m)
			rd.members = append(rd.members[:i], rd.members[i+1:]...)
			continue
		}
		i++
	}
	for _, m := range rd.members {
		if rd.retry[m] && m.peer().current() != nil {
			rd.ask(l, m, b)
		}
	}
	f.finish(l, rd, b)
}

// abandon gives all waiters back: we are not the primary any more. mu is held.
func (f *flushState) abandon(l *leading, b *wire.Batch) {
	invariant.Held(&l.mu)
	if f.round != nil {
		f.round.gauge.Drop(f.round.began)
		for _, w := range f.round.waiters {
			l.refuse(w.r, wire.StatusNotPrimary, b)
		}
	}
	for _, w := range f.next {
		l.refuse(w.r, wire.StatusNotPrimary, b)
	}
	f.round, f.next = nil, nil
}

// flushNow makes everything committed durable and calls done from any goroutine, with false if we
// ceased to be the primary first.
func (g *group) flushNow(done func(ok bool)) {
	r := &wire.Request{Kind: wire.KindFlush, Group: uint32(g.id), To: flushFunc(done)}
	var b wire.Batch
	g.mu.Lock()
	if !g.leading.serves() {
		g.refuse(r, wire.StatusNotPrimary, &b)
	} else {
		g.leading.flush(r, &b)
	}
	g.mu.Unlock()
	b.End()
}

type flushFunc func(bool)

func (f flushFunc) Answered(r *wire.Request, _ *wire.Batch) { f(r.Status == wire.StatusOK) }

// node is a shorthand for the engine's own.
func (g *group) node() state.NodeID { return g.e.self().Node }
