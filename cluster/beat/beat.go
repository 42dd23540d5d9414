// Package beat lets the loops of an idle node sleep, and wake together.
//
// To wake a process costs far more than most looks for work do. So two rules hold for every loop
// that runs as long as its node:
//
//   - It wakes at multiples of its period on the wall clock ([After]). At rest all periods are
//     multiples of [Base], so one wake-up serves all loops.
//   - If it needs a shorter period while there is work, it uses a [Ticker]. Whoever brings work
//     rouses the Ticker. Work that nobody announces is found after [Rest] at the latest.
//
// The wall clock only picks the moment. If it is set, no wait gets longer than its period.
package beat

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// Base is how often an idle node has to wake: it renews its lease.
	Base = 125 * time.Millisecond
	// Rest is the period of a loop that has no work.
	Rest = 4 * Base
	// Linger is how long a loop stays quick after its last work.
	Linger = time.Second
)

// Until is the time to the next multiple of period: more than 0, and period at most.
func Until(period time.Duration) time.Duration {
	now := time.Now()
	return now.Truncate(period).Add(period).Sub(now)
}

// After is time.After for the next multiple of period.
func After(period time.Duration) <-chan time.Time { return time.After(Until(period)) }

// Ticker ticks quickly while it is roused, and every Rest otherwise. Its loop calls Next after
// each tick. It needs no stopping.
type Ticker struct {
	C <-chan time.Time

	quick   time.Duration
	roused  atomic.Bool // since the last call of Next
	resting atomic.Bool

	mu    sync.Mutex // guards what follows, and changes of resting
	timer *time.Timer
	calm  time.Duration // the sum of the quick ticks since it was roused
}

// NewTicker returns a Ticker that is roused.
func NewTicker(quick time.Duration) *Ticker {
	timer := time.NewTimer(quick)
	return &Ticker{C: timer.C, quick: quick, timer: timer}
}

// Rouse makes the ticks quick for Linger. It is cheap enough for every request.
func (t *Ticker) Rouse() {
	if t.roused.Load() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.roused.Store(true)
	if t.resting.Swap(false) {
		t.timer.Reset(Until(t.quick))
	}
}

// Resting says that the ticks are slow.
func (t *Ticker) Resting() bool { return t.resting.Load() }

// Next asks for the next tick, and says when it comes at the latest.
func (t *Ticker) Next() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.calm += t.quick; t.roused.Swap(false) {
		t.calm = 0
	}
	wait := Until(t.quick)
	if t.calm >= Linger {
		t.resting.Store(true)
		wait = Until(Rest)
	}
	t.timer.Reset(wait)
	return wait
}
