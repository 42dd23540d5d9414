package beat

import (
	"context"
	"slices"
	"sync"
	"time"
)

const (
	// lateSlack is how late a timer may be on a machine that has processors enough.
	lateSlack = 50 * time.Millisecond
	// gapsMax covers a minute in which every beat is late.
	gapsMax = 512
	// waitPeriod is how often a busy process asks the kernel how long it has waited.
	waitPeriod = 4 * Base
	// lostMost keeps the limits finite: they grow tenfold at most, unless the process stands still.
	lostMost = 0.9
	// Slowdown looks back so far, and counts no more than gapCounted of any one gap.
	slowdownSpan = 5 * time.Second
	gapCounted   = time.Second
)

// Pulse measures the time in which this process wanted a processor and had none. That time is no
// evidence against a peer or a drive: their answers may have arrived and lie unread (R36). So every
// limit after which something counts as silent or hung is passed through Stretch.
//
// The zero value is ready. A nil Pulse never loses time.
type Pulse struct {
	mu     sync.Mutex
	slept  time.Time // when the loop that feeds it began to wait
	due    time.Time // when it should wake; zero: it does not wait
	waited float64   // the share of the time that is lost according to the kernel
	gaps   []gap     // oldest first
}

// gap is lost time that ended at some moment.
type gap struct {
	end  time.Time
	lost time.Duration
}

// Sleeps notes that a loop expects to wake within d. It calls Woke then.
func (p *Pulse) Sleeps(d time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.slept = time.Now()
	p.due = p.slept.Add(d)
}

// Woke ends the wait that Sleeps began.
func (p *Pulse) Woke() {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if lost := p.pending(now); lost > 0 {
		p.gaps = append(p.gaps[max(0, len(p.gaps)-gapsMax+1):], gap{now, lost})
	}
	p.due = time.Time{}
}

// pending is the time that the present wait has lost. mu is held.
func (p *Pulse) pending(now time.Time) time.Duration {
	if p.due.IsZero() {
		return 0
	}
	return max(now.Sub(p.due)-lateSlack, time.Duration(p.waited*float64(now.Sub(p.slept))))
}

// Stretch returns how far one has to go back to find the given time in which the process could run.
// With processors enough that is limit itself.
func (p *Pulse) Stretch(limit time.Duration) time.Duration {
	if p == nil {
		return limit
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	limit += p.pending(now)
	for _, g := range slices.Backward(p.gaps) {
		if now.Sub(g.end) >= limit {
			break
		}
		limit += g.lost
	}
	return limit
}

// Shortage is the share of the time that was lost lately, within at least the given span.
func (p *Pulse) Shortage(span time.Duration) float64 {
	return 1 - float64(span)/float64(p.Stretch(span))
}

// Slowdown is how many times longer things have taken lately, from 1 to 10. It is for limits that
// must be set before the wait begins. A single stop of the process says little about the time
// after it, and so counts only in part.
func (p *Pulse) Slowdown() float64 {
	if p == nil {
		return 1
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	lost := min(p.pending(now), gapCounted)
	for _, g := range slices.Backward(p.gaps) {
		if now.Sub(g.end) >= slowdownSpan {
			break
		}
		lost += min(g.lost, gapCounted)
	}
	return 1 / (1 - min(max(float64(lost)/float64(slowdownSpan), p.waited), lostMost))
}

// Run feeds the Pulse until ctx ends. The scheduler prefers a thread that has slept, so timers can
// be punctual while the threads that work starve. Therefore it also asks times, which may be nil,
// how long all threads together have run and have waited for a processor. It does so only while the
// process is busy.
func (p *Pulse) Run(ctx context.Context, busy func() bool, times func() (ran, waited time.Duration)) {
	var asked time.Time // zero: there is nothing to compare with
	var ran, waited time.Duration
	for ctx.Err() == nil {
		pause := Until(Base)
		p.Sleeps(pause)
		due := time.After(pause)
		// The asking is part of the wait. On a starved machine it can take seconds.
		switch {
		case times == nil:
		case !busy():
			asked = time.Time{}
			p.setWaited(0)
		case time.Since(asked) >= waitPeriod:
			r, w := times()
			if !asked.IsZero() {
				p.setWaited(lostShare(r-ran, w-waited, time.Since(asked)))
			}
			asked, ran, waited = time.Now(), r, w
		}
		select {
		case <-ctx.Done():
		case <-due:
		}
		p.Woke()
	}
}

func (p *Pulse) setWaited(share float64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waited = share
}

// lostShare judges the times of all threads within a span. Waiting for up to half of the time is
// usual on a busy machine, and the limits leave room for it.
func lostShare(ran, waited, span time.Duration) float64 {
	share := float64(waited) / float64(max(ran+waited, span))
	return min(max(2*share-1, 0), lostMost)
}
