package replica

import (
	"sync"
	"sync/atomic"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

const (
	defaultBacklogBytes = 64 << 20 // Config.BacklogBytesMax
	backlogBatch        = 32       // queued entries that share a write of the journal, at most
)

// backlog holds a group's messages from primaries while the first of them waits for the drive
// (R29). The connection's reader continues with other groups.
//
// All later messages of the group queue behind that one, whatever their kind and connection. So the
// group sees them in the order of their arrival (R1), and a sync covers the entries before it.
// The tables of queued entries are loaded in parallel.
type backlog struct {
	size atomic.Int32 // len(queue)

	mu    sync.Mutex
	queue []postponed // a message stays until it has been handled
}

// postponed is a message in a backlog.
type postponed struct {
	c    *wire.Conn
	f    *wire.Frame
	cost int64 // of Engine.backlogRoom
}

// postpone queues a message. If the node's backlogs are full, the reader waits, and the primary's
// connection fills up.
func (g *group) postpone(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	e, q := g.e, &g.backlog
	cost := min(int64(len(f.Meta)+max(len(f.Data), objstore.BlockSize)), e.cfg.BacklogBytesMax)
	if !e.backlogRoom.TryAcquire(cost) {
		b.End() // earlier entries are acknowledged meanwhile
		if e.backlogRoom.Acquire(e.ctx, cost) != nil {
			return
		}
	}
	q.mu.Lock()
	q.queue = append(q.queue, postponed{c, f.Hold(), cost})
	first := q.size.Add(1) == 1
	q.mu.Unlock()
	if first {
		e.wg.Go(g.drainBacklog)
	} else if en, ok := entryIn(f); ok {
		g.preload(&en)
	}
}

// entryIn returns the head of the entry that a message carries.
func entryIn(f *wire.Frame) (en objstore.Entry, ok bool) {
	if f.Kind != wire.KindAppend {
		return en, false
	}
	head, err := new(wire.Append).Parse(f.Meta, f.Flags)
	if err == nil {
		_, err = en.ParseHead(head)
	}
	return en, err == nil
}

// drainBacklog handles the queued messages in their order, until there are none.
func (g *group) drainBacklog() {
	var b wire.Batch
	q := &g.backlog
	for n, more := 1, true; more; n++ {
		q.mu.Lock()
		p := q.queue[0]
		q.mu.Unlock()
		if g.e.ctx.Err() == nil && !g.take(p.c, p.f, false, &b) {
			b.End()
			if en, ok := entryIn(p.f); ok {
				g.load(&en)
			}
			for g.e.ctx.Err() == nil && !g.take(p.c, p.f, true, &b) {
				g.awaitJournal()
			}
		}
		p.f.Release()
		g.e.backlogRoom.Release(p.cost)
		q.mu.Lock()
		q.queue[0], q.queue = postponed{}, q.queue[1:]
		more = q.size.Add(-1) > 0
		q.mu.Unlock()
		if !more || n%backlogBatch == 0 {
			b.End()
		}
	}
}

// awaitJournal waits until the group's journal has room. mu is not held.
func (g *group) awaitJournal() {
	g.mu.Lock()
	store := g.local.store
	g.mu.Unlock()
	if store != nil {
		store.AwaitJournal()
	}
}
