package replica

import (
	"slices"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// journal has the journal written, and then calls Finish for the entries up to lsn. The batch does
// that, unless the drive is busy and may stall the write: the batch's owner is the ticker or a
// connection's reader, and other nodes take this one for dead if it stalls for 2 s (store rule 22).
// mu is held.
func (g *group) journal(lsn uint64, b *wire.Batch) {
	invariant.Held(&g.mu)
	store := g.local.store
	if !store.Busy() {
		b.Journal(store)
		b.Finish(g, lsn)
		return
	}
	v, ok := g.e.disks.writers.Load(store)
	if !ok {
		v, _ = g.e.disks.writers.LoadOrStore(store, &journalWriter{e: g.e, store: store})
	}
	w := v.(*journalWriter)
	w.mu.Lock()
	w.queue = append(w.queue, unwritten{g, lsn, g.log.restarts})
	w.mu.Unlock()
	b.Flush(w)
}

// journalWriter writes the journal of a busy drive in a goroutine of its own.
type journalWriter struct {
	e     *Engine
	store *objstore.Store

	mu      sync.Mutex  // guards what follows; taken after a group's
	queue   []unwritten // until the write that covers them has returned
	running bool
}

// unwritten is an entry that is staged.
type unwritten struct {
	g        *group
	lsn      uint64
	restarts uint64 // of the group's log, then
}

// Flush starts the goroutine. A batch calls it at its end, so that one write covers it all.
func (w *journalWriter) Flush() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.running && len(w.queue) > 0 {
		w.running = true
		w.e.wg.Add(1)
		go w.run()
	}
}

// run counts in the engine's wait group. If the drive hangs in a write, a successor takes its place
// there. An error has ended the store, and the groups see it when they finish.
func (w *journalWriter) run() {
	for {
		w.mu.Lock()
		list := w.queue
		w.running = len(list) > 0
		w.mu.Unlock()
		if len(list) == 0 {
			w.e.wg.Done()
			return
		}
		done := make(chan struct{})
		timer := time.AfterFunc(busyAckInterval, func() { w.ackUntil(done) })
		written := func() {
			timer.Stop()
			close(done)
			w.finish(list)
		}
		if !w.store.CommitOrReplace(func() { written(); w.run() }) {
			return
		}
		written()
	}
}

// finish takes the beginning of the queue, whose write has returned.
func (w *journalWriter) finish(list []unwritten) {
	w.mu.Lock()
	w.queue = slices.Clone(w.queue[len(list):])
	w.mu.Unlock()
	var b wire.Batch
	for _, u := range list {
		u.finish(&b)
	}
	b.End()
}

const busyAckInterval = replicaSilenceMax / 4

// ackUntil has the secondaries among the waiting groups repeat their last acknowledgements, so that
// their primaries do not find them silent.
func (w *journalWriter) ackUntil(done <-chan struct{}) {
	for {
		w.mu.Lock()
		list := w.queue
		w.mu.Unlock()
		var b wire.Batch
		for _, u := range list {
			u.g.mu.Lock()
			if u.g.local.store != nil {
				u.g.ack(&b)
			}
			u.g.mu.Unlock()
		}
		b.End()
		select {
		case <-done:
			return
		case <-w.e.ctx.Done():
			return
		case <-time.After(busyAckInterval):
		}
	}
}

func (u unwritten) finish(b *wire.Batch) {
	g := u.g
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.log.restarts == u.restarts:
		g.finish(u.lsn, b)
	case g.local.store != nil: // lsn may be the number of an entry that was staged later
		g.journal(g.log.last, b)
	}
}
