package replica

import (
	"sync"
	"sync/atomic"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
)

// due has the groups that the next tick looks at. There are thousands of others, in no cache.
type due struct {
	ticker *beat.Ticker // requests, messages, maps and stirred groups rouse it
	looked atomic.Int64 // when a tick last began, as time since start
	next   atomic.Int64 // when the next one is to begin at the latest

	mu        sync.Mutex // guards what follows
	stirred   []*group   // something may wait there
	committed []*leading // further than their replicas were told
	flushed   []*leading // likewise, for what is durable
}

// Rouse has an idle engine look at all its groups soon: one of its disks has failed.
func (e *Engine) Rouse() { e.due.ticker.Rouse() }

// Resting says that the engine has had no work for a while.
func (e *Engine) Resting() bool { return e.due.ticker.Resting() }

// stir has the ticks look at the group until it is at rest. mu is held.
func (g *group) stir() {
	invariant.Held(&g.mu)
	if g.stirred {
		return
	}
	g.stirred = true
	d := &g.e.due
	d.ticker.Rouse()
	d.mu.Lock()
	d.stirred = append(d.stirred, g)
	d.mu.Unlock()
}

// takeStirred empties the list. Who looks at one of it says so by having stirred be false.
func (d *due) takeStirred() []*group {
	d.mu.Lock()
	defer d.mu.Unlock()
	list := d.stirred
	d.stirred = nil
	return list
}

// tellLater has the next tick tell the replicas how far the group is committed. mu is held.
func (l *leading) tellLater() {
	invariant.Held(&l.mu)
	if l.lazy || len(l.members) == 0 {
		return
	}
	l.lazy = true
	d := &l.e.due
	d.ticker.Rouse()
	d.mu.Lock()
	d.committed = append(d.committed, l)
	d.mu.Unlock()
}

// takeCommitted empties the list.
func (d *due) takeCommitted() []*leading {
	d.mu.Lock()
	defer d.mu.Unlock()
	list := d.committed
	d.committed = nil
	return list
}
