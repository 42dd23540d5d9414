package load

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

// Expiries remembers when incarnations of this node have ended while it ran.
type Expiries struct {
	mu    sync.Mutex
	last  uint64 // incarnation
	times []time.Time
	row   int
	rest  time.Duration
	until time.Time // of the rest; without one, the last of times
}

// Add records the end of an incarnation. Each counts once.
func (e *Expiries) Add(now time.Time, incarnation uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if incarnation == e.last {
		return
	}
	e.last, e.times = incarnation, append(e.recent(now), now)
	if now.Sub(e.until) > steadyAfter {
		e.row, e.rest = 0, 0
	}
	if e.row++; e.row >= flapsLeast && now.After(e.until) {
		e.rest = min(max(2*e.rest, restFirst), restMost)
	}
	e.until = now.Add(e.rest)
}

// Flaps returns how often the lease has expired in a row, and what is left of the rest. Both are 0
// unless the node keeps failing.
func (e *Expiries) Flaps(now time.Time) (row int, rest time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.row < flapsLeast || now.Sub(e.until) > steadyAfter {
		return 0, 0
	}
	return e.row, max(e.until.Sub(now), 0)
}

// recent drops the times that no longer count. mu is held.
func (e *Expiries) recent(now time.Time) []time.Time {
	e.times = slices.DeleteFunc(e.times, func(t time.Time) bool { return now.Sub(t) > expiryMemory })
	return e.times
}

// Count returns how often the lease has expired in the last five minutes.
func (e *Expiries) Count(now time.Time) int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.recent(now))
}
