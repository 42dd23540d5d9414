package wire

import (
	"slices"
	"time"
)

// Probes of all pairs would grow with the square of the cluster's size. So a route without peer
// addresses is probed seldom or never, until raft, a lease or replication waits for its node. They
// give a silent node up after 2 s, which leaves the probes time to find a detour.

const (
	// DoubtAfter is how long a node may owe an answer before its route is probed.
	DoubtAfter = 200 * time.Millisecond
	// doubtLinger is how long the probes then continue. A node with a slow drive is doubted again
	// and again, and should not be dialed each time.
	doubtLinger = 10 * time.Second
)

// Doubt reports that the node at addr has owed an answer for DoubtAfter. It does not wait.
func (ps *Paths) Doubt(addr string) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if r := ps.routes[addr]; r != nil {
		ps.doubt(r)
	}
}

// Expect calls Doubt after DoubtAfter, unless answered is called before.
func (ps *Paths) Expect(addr string) (answered func() bool) {
	return time.AfterFunc(DoubtAfter, func() { ps.Doubt(addr) }).Stop
}

// doubt has a route probed for doubtLinger. mu is held.
func (ps *Paths) doubt(r *route) {
	if !r.watched { // an open connection is as good a proof as an answered ping
		r.current().proven = slices.ContainsFunc(ps.conns[r.Addr], func(d *dialed) bool { return !d.detour && !d.closed() })
	}
	r.doubted = time.Now()
	ps.watch(r)
}

// suspect reports whether the route was doubted lately.
func (r *route) suspect(now time.Time) bool { return now.Sub(r.doubted) < doubtLinger }
