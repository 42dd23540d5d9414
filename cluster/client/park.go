package client

import (
	"math/rand/v2"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// parked are the calls that wait for a newer map, or a little while.
type parked struct {
	mu    sync.Mutex // guards what follows
	calls callList
	over  bool // the client is closed: nobody takes a call out any more
}

// retry sends a call again: when a map of index want is there, or without one after a little while
// that grows.
func (c *Client) retry(p *call, want uint64) {
	c.Stats.Retries.Add(1)
	p.tries++
	awaitIndex(c.cfg.Maps, want)
	c.park(p, want, backoff(p.tries))
}

const (
	backoffMin = 2 * time.Millisecond
	backoffMax = 500 * time.Millisecond
	// copiesPause is added while a change waits for copies, since each try carries its data. A map
	// that ends the wait ends the pause too.
	copiesPause = 4 * time.Second
)

// backoff grows with the tries, and is spread so that many who were refused together don't come
// back together.
func backoff(tries int) time.Duration {
	d := backoffMax
	if tries < 9 {
		d = min(backoffMax, backoffMin<<tries)
	}
	return d/2 + rand.N(d/2+1)
}

// park puts a call aside: until a map of index want is there and, if want is 0, until d has passed.
func (c *Client) park(p *call, want uint64, d time.Duration) {
	p.want = want
	p.until = time.Time{}
	if want == 0 {
		p.until = time.Now().Add(d)
	}
	c.parked.mu.Lock()
	if c.parked.over { // a primary in this process answered after the client was closed
		c.parked.mu.Unlock()
		var b wire.Batch
		p.job.settled(ErrClosed, &b)
		b.End()
		return
	}
	c.parked.calls.push(p)
	c.parked.mu.Unlock()
	c.Stats.Parked.Add(1)
	c.wakeTender()
}

// unpark sends what waited long enough, or for the map that is there now. It returns when to look
// again; zero: when something changes.
func (c *Client) unpark(m *state.Map, newMap bool, now time.Time, b *wire.Batch) (next time.Time) {
	c.parked.mu.Lock()
	list := c.parked.calls.drain()
	var ready callList
	for p := list.pop(); p != nil; p = list.pop() {
		until := p.until
		if p.changes() && p.groupIsBusy() && lacksCopies(m, m.Group(p.group())) {
			until = until.Add(copiesPause)
		}
		due := p.want != 0 && m.Index >= p.want || p.want == 0 && !now.Before(until)
		if due || newMap && p.moved(m) {
			ready.push(p)
			continue
		}
		c.parked.calls.push(p)
		if p.want == 0 && (next.IsZero() || until.Before(next)) {
			next = until
		}
	}
	c.parked.mu.Unlock()
	c.Stats.Parked.Add(-int64(ready.n))
	for p := ready.pop(); p != nil; p = ready.pop() {
		c.dispatch(p, b)
	}
	return next
}

// lacksCopies reports whether fewer members of a group are in service than its writes need. g may
// be nil.
func lacksCopies(m *state.Map, g *state.Group) bool {
	if g == nil {
		return false
	}
	serving := 0
	for _, b := range g.InSync {
		if m.InService(b) {
			serving++
		}
	}
	pool := m.Pool(g.ID.Pool())
	return pool != nil && serving < pool.MinCopies
}

// moved says that a map has another primary for p's group than the one it was sent to, or another
// term.
func (p *call) moved(m *state.Map) bool {
	g := m.Group(p.group())
	return g != nil && (g.Primary.Node != p.node || g.Primary.Inc != p.inc || g.Term != p.req.Term)
}
