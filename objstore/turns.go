package objstore

import (
	"sync"
	"sync/atomic"
	"time"
)

// A drive flushes its whole cache, so a small flush is slow while large writes keep that cache
// full, whichever files are synced. The two kinds of writers therefore take turns (rule 28): when
// small flushes have waited for the length of a turn, bulk writers pause for as long.

const (
	// turnLength is long against the 50 ms in which primaries release held writes.
	turnLength = 400 * time.Millisecond
	// slowFlush is the time above which a flush counts as waiting.
	slowFlush = 3 * time.Millisecond
	// largeLinger is how long after a large write a slow flush is attributed to it.
	largeLinger = 250 * time.Millisecond
	// A turn with fewer than turnFlushes was wasted: the flushes were probably the bulk writer's
	// own. The next turn then needs wastedFactor times as much waiting.
	turnFlushes  = 8
	wastedFactor = 16
	// While small flushes keep waiting, batches are shorter by this factor. Otherwise a slow drive
	// would spend the whole turn on the large writes that it was given before.
	contendedFactor = 8
)

// turns decides when bulk writers pause.
type turns struct {
	small     atomic.Bool               // a small write was staged since the last flush
	contended atomic.Pointer[time.Time] // batches are short until then

	mu      sync.Mutex
	counted time.Time     // waiting before this time is accounted for
	owed    time.Duration // to the small flushes
	until   time.Time     // the end of their turn
	unused  int           // of the turnFlushes of the last turn
}

// begin counts a small flush.
func (t *turns) begin(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.unused > 0 && now.Before(t.until) {
		t.unused--
	}
}

// flushed accounts for a small flush beside large writes that ends now. Time in which no flush
// waited lowers the debt, so occasional flushes cost bulk writers nothing.
func (t *turns) flushed(began time.Time) {
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	if now.Sub(began) < slowFlush || now.Before(t.counted) {
		return
	}
	if began.Before(t.counted) {
		began = t.counted
	}
	t.owed = max(0, t.owed-began.Sub(t.counted)/8)
	if t.owed > 0 && t.unused == 0 {
		until := now.Add(DelayMax + time.Second)
		t.contended.Store(&until)
	}
	waited := now.Sub(began)
	t.owed += min(waited, turnLength/2) // one slow flush is not yet contention
	t.counted = now
	if t.unused == 0 && t.owed >= turnLength || t.owed >= wastedFactor*turnLength {
		// The large writes under way delay the next flush about as long as this one.
		t.owed, t.until, t.unused = 0, now.Add(min(turnLength+waited, DelayMax)), turnFlushes
		t.counted = t.until
	}
}

// batch is how many requests of large writes the drive gets at a time, given the usual number.
func (t *turns) batch(usual int64) int64 {
	until := t.contended.Load()
	if until == nil {
		return usual
	}
	if time.Until(*until) <= 0 {
		t.contended.CompareAndSwap(until, nil)
	}
	return max(batchMin/4, usual/contendedFactor)
}

// left is how long bulk writers still have to pause.
func (t *turns) left() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.until.IsZero() {
		return 0
	}
	left := time.Until(t.until)
	if left <= 0 {
		t.until = time.Time{}
	}
	return max(0, left)
}

// timeFlush returns done, with the accounting added if the flush is for small writes and the drive
// also serves large ones.
func (s *Store) timeFlush(done func(error)) func(error) {
	if !s.sync.turns.small.Swap(false) {
		return done
	}
	began := time.Now()
	s.sync.turns.begin(began)
	s.sync.mu.Lock()
	beside := began.Sub(s.sync.lastLarge) < largeLinger
	s.sync.mu.Unlock()
	if !beside {
		return done
	}
	return func(err error) {
		s.sync.turns.flushed(began)
		done(err)
	}
}
