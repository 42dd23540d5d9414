package replica

import (
	"math"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// waiting is what a primary does later. The group's mu guards it.
type waiting struct {
	parked  []*wire.Request // until judge lets them proceed: it is asked again when something changes
	reads   []parkedRead
	waiters []commitWaiter
	loads   []*loading // until the drive has been read (loading.go)
	loaded  *loading   // whose request is being handled again
}

// parkedRead waits until lsn is committed (R16).
type parkedRead struct {
	r   *wire.Request
	lsn uint64
}

// commitWaiter is work of this node that waits until lsn is committed.
type commitWaiter struct {
	lsn uint64
	f   func()
}

// forever is a commit point for which nobody waits.
const forever = math.MaxUint64

// takeReads takes out the reads that may go on once the group is committed up to commit.
func (w *waiting) takeReads(commit uint64) (list []*wire.Request) {
	w.reads = slices.DeleteFunc(w.reads, func(x parkedRead) bool {
		if x.lsn <= commit {
			list = append(list, x.r)
		}
		return x.lsn <= commit
	})
	return list
}

// takeWaiters is takeReads for our own work.
func (w *waiting) takeWaiters(commit uint64) (list []func()) {
	w.waiters = slices.DeleteFunc(w.waiters, func(x commitWaiter) bool {
		if x.lsn <= commit {
			list = append(list, x.f)
		}
		return x.lsn <= commit
	})
	return list
}

// park has a request wait here. mu is held.
func (l *leading) park(r *wire.Request, b *wire.Batch) {
	if len(l.parked) >= parkedMax {
		l.refuse(r, wire.StatusBusy, b)
		return
	}
	l.parked = append(l.parked, r)
	l.stir()
}

// mayWait reports whether a request may wait on this node for an unlimited time. Otherwise it has
// to wait at its client, so that it delays no other VDI (R41):
//
//   - The VDIs of a user share its memory, of which waiting requests get only a part.
//   - A relay gives a request up after 2 s, and its client must then fence all that it has relayed.
func mayWait(r *wire.Request) bool {
	cr, remote := r.To.(*connRequest)
	if !remote {
		return true
	}
	if !cr.waits && !cr.relayed {
		cr.waits = cr.conn.Account().BeginWait(cr.cost)
	}
	return cr.waits
}

// parkOrRefuse is park for a wait that has no time limit. mu is held.
func (l *leading) parkOrRefuse(r *wire.Request, b *wire.Batch) {
	if mayWait(r) {
		l.park(r, b)
	} else {
		l.refuse(r, wire.StatusBusy, b)
	}
}

// awaitsMember reports whether changes wait until a member answers, leaves the set or joins it.
func (l *leading) awaitsMember() bool { return l.low() || l.stalled() }

// dischargeStranded stops charging users for the requests that were under way when the group began
// to wait for a member. These can fill an account, and a numbered write cannot be refused. Their
// memory does not grow, because the group numbers no further write meanwhile. mu is held.
func (l *leading) dischargeStranded() {
	discharge := func(r *wire.Request) {
		if r == nil || r.Kind == wire.KindFlush { // further flushes are accepted
			return
		}
		if cr, remote := r.To.(*connRequest); remote && !cr.waits {
			cr.discharge()
		}
	}
	for _, en := range l.log.tail {
		discharge(en.req)
	}
	for _, x := range l.reads {
		discharge(x.r)
	}
	for _, w := range l.flushes.next {
		discharge(w.r)
	}
	if round := l.flushes.round; round != nil {
		for _, w := range round.waiters {
			discharge(w.r)
		}
	}
}

// parkRead has a read wait until lsn is committed. mu is held.
func (l *leading) parkRead(r *wire.Request, lsn uint64, b *wire.Batch) {
	if len(l.reads) >= parkedMax || l.awaitsMember() && !mayWait(r) {
		l.refuse(r, wire.StatusBusy, b)
		return
	}
	l.reads = append(l.reads, parkedRead{r, lsn})
	l.stir()
}

// whenCommitted calls f, in any goroutine, once the group is committed up to lsn or this node is
// not its primary any more.
func (g *group) whenCommitted(lsn uint64, f func()) {
	g.mu.Lock()
	if l := g.leading; g.log.commit < lsn && l.serves() {
		l.waiters = append(l.waiters, commitWaiter{lsn, f})
		g.mu.Unlock()
		return
	}
	g.mu.Unlock()
	f()
}

// unpark looks again at what waits.
func (g *group) unpark(b *wire.Batch) {
	g.mu.Lock()
	if g.leading != nil {
		g.leading.rerun(b)
	}
	g.mu.Unlock()
}

// rerun handles again everything that was parked. mu is held.
func (l *leading) rerun(b *wire.Batch) {
	list := l.parked
	l.parked = nil
	for _, r := range list {
		l.handleParked(r, b)
	}
	l.rerunReads(b)
}

// rerunReads handles again the reads whose entries are committed. mu is held.
func (l *leading) rerunReads(b *wire.Batch) {
	for _, r := range l.takeReads(l.log.commit) {
		l.handleParked(r, b)
	}
}

// wakeWaiters begins with the work that waited for this commit point. It gets goroutines of its
// own, because it takes mu, which is held.
func (l *leading) wakeWaiters(commit uint64) {
	for _, f := range l.takeWaiters(commit) {
		l.e.wg.Go(f)
	}
}

// handleParked handles a request that waited here, unless its connection was superseded meanwhile
// (R15).
func (g *group) handleParked(r *wire.Request, b *wire.Batch) {
	cr, ok := r.To.(*connRequest)
	if !ok {
		g.handle(r, b)
		return
	}
	// Another goroutine may answer the request, and reuse cr, before handle returns.
	client := cr.client
	if !client.mu.TryRLock() { // a newer connection is just being let in
		g.refuse(r, wire.StatusOldConn, b)
		return
	}
	if client.epoch != r.Epoch {
		g.refuse(r, wire.StatusOldConn, b)
	} else {
		g.handle(r, b)
	}
	client.mu.RUnlock()
}
