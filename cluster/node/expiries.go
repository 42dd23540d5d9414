package node

import (
	"slices"
	"sync"
	"time"
)

// expiryMemory is how long an expired lease counts.
const expiryMemory = 5 * time.Minute

// R38: a node whose lease expires again and again pauses guests each time. From the third time in a
// row on it rests: it stays out of the sets that have copies enough. The rest begins again with
// each failure, and doubles if it had ended in vain. The row ends when the node has kept its lease
// for steadyAfter beyond its rest.
const (
	flapsLeast  = 3
	restFirst   = 10 * time.Second
	restMost    = 10 * time.Minute
	steadyAfter = 2 * time.Minute
)

// expiries remembers when incarnations of this node have ended while it ran.
type expiries struct {
	mu    sync.Mutex
	last  uint64 // incarnation
	times []time.Time
	row   int
	rest  time.Duration
	until time.Time // of the rest; without one, the last of times
}

func (e *expiries) note(incarnation uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if incarnation == e.last {
		return
	}
	now := time.Now()
	e.last, e.times = incarnation, append(e.recent(), now)
	if now.Sub(e.until) > steadyAfter {
		e.row, e.rest = 0, 0
	}
	if e.row++; e.row >= flapsLeast && now.After(e.until) {
		e.rest = min(max(2*e.rest, restFirst), restMost)
	}
	e.until = now.Add(e.rest)
}

// flaps returns how often the lease has expired in a row, and what is left of the rest. Both are 0
// unless the node keeps failing.
func (e *expiries) flaps() (row int, rest time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.row < flapsLeast || time.Since(e.until) > steadyAfter {
		return 0, 0
	}
	return e.row, max(time.Until(e.until), 0)
}

func (e *expiries) resting() bool {
	_, rest := e.flaps()
	return rest > 0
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
