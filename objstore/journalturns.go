package objstore

import (
	"sync"
	"sync/atomic"
	"time"
)

// A sync of the journal covers the small writes of all VDIs, so a writer that flushes each write
// also waits for those of a bulk writer. The bulk writer then pauses at the beginning of each
// period (rule 28, bench neighbour). Periods follow the time of day, so that the drives of a group
// pause together without a message, and the pauses do not add up.

const (
	journalPeriod = 600 * time.Millisecond
	journalTurn   = 70 * time.Millisecond // primaries add up to 50 ms
	// The journal is crowded if it takes so many other writes for each one with Entry.Soon.
	crowdedFactor = 8
	// Turns go on while they raise the rate of the writes with Entry.Soon by half. A single one may
	// fail to by chance. After futileMax in a row, only one period in journalTrials tries again.
	futileMax     = 3
	journalTrials = 8
)

// journalTurns decides when bulk writers pause their small writes.
type journalTurns struct {
	soon, others atomic.Int64 // writes in this period

	mu     sync.Mutex
	period int64 // the number of this one
	taken  bool  // it began with a turn
	futile int   // how many turns in a row have not helped
	inTurn int64 // the part of soon that came during the turn
}

// staged counts a write that goes to the journal.
func (t *journalTurns) staged(e *Entry) {
	if e.Soon {
		t.soon.Add(1)
	} else {
		t.others.Add(1)
	}
}

// left is how long bulk writers still have to pause.
func (t *journalTurns) left() time.Duration {
	now := time.Duration(time.Now().UnixNano())
	t.mu.Lock()
	defer t.mu.Unlock()
	if period := int64(now / journalPeriod); period != t.period {
		t.begin(period)
	}
	left := journalTurn - now%journalPeriod
	if !t.taken || left <= 0 {
		return 0
	}
	t.inTurn = t.soon.Load()
	return left
}

// begin judges the period that has ended. mu is held.
func (t *journalTurns) begin(period int64) {
	outside, others := t.soon.Swap(0)-t.inTurn, t.others.Swap(0)
	crowded := period == t.period+1 && outside >= turnFlushes && others >= crowdedFactor*outside
	helped := 2*t.inTurn*int64(journalPeriod-journalTurn) >= 3*outside*int64(journalTurn)
	if t.taken && helped {
		t.futile = 0
	} else if t.taken {
		t.futile++
	}
	t.period, t.inTurn = period, 0
	t.taken = crowded && (t.futile < futileMax || period%journalTrials == 0)
}
