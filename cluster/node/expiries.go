package node

import (
	"slices"
	"sync"
	"time"
)

// expiryMemory is how long an expired lease counts.
const expiryMemory = 5 * time.Minute

// expiries remembers when incarnations of this node have ended while it ran.
type expiries struct {
	mu    sync.Mutex
	last  uint64 // incarnation
	times []time.Time
}

func (e *expiries) note(incarnation uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if incarnation != e.last {
		e.last, e.times = incarnation, append(e.recent(), time.Now())
	}
}

// recent drops the times that no longer count. mu is held.
func (e *expiries) recent() []time.Time {
	e.times = slices.DeleteFunc(e.times, func(t time.Time) bool { return time.Since(t) > expiryMemory })
	return e.times
}

// LeasesLost counts how often the node's lease has expired in the last five minutes.
func (n *Node) LeasesLost() int {
	e := &n.joiner.expiries
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.recent())
}
