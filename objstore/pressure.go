package objstore

import (
	"sync/atomic"
	"time"
)

// Pressure tells writers to slow down because the drive does not keep up (rule 22).
//
// Stage blocks at the store's bounds, and its caller usually holds locks then. A caller that asks
// for the pressure before each write, and obeys it without holding locks, stays clear of these
// bounds.
type Pressure struct {
	// Delay is how long a write that arrives now should be held back, once. It is DelayMax at most.
	// A caller may spare some writes, and then meets Wait sooner.
	Delay time.Duration
	// Wait says that no write should be staged until Wait is false again. The store's own
	// background work ends the wait.
	Wait bool
	// Large says that only large writes (Store.Large) cause the pressure, and only they need obey.
	Large bool
	// Bulk says that small flushes have their turn (rule 28). Only those who write much
	// without flushing need obey.
	Bulk bool
}

// DelayMax is the longest Pressure.Delay.
const DelayMax = 750 * time.Millisecond

// Pressure reports how far writers are ahead of the drive. It is zero where waiting is of no use:
// on a drive that is full or has failed, Stage returns the error.
func (s *Store) Pressure() Pressure {
	if s.Err() != nil {
		return Pressure{}
	}
	c := s.checkpoints
	var p Pressure
	if run := c.progress.Load(); run != nil {
		if p = run.pressure(s.budgetUsed(run)); p != (Pressure{}) {
			poke(c.hurry)
		}
	}
	sp := s.Space()
	room, growing := s.journal.roomLeft(sp)
	if sp.roomComes() || room < s.journal.lastPart() && !s.disk.stuck.Load() {
		p.Wait = true
		c.hasten()
	}
	p.Wait = p.Wait || growing || s.disk.waits() > 0
	unsynced, large := s.sync.delay()
	p.Large = large && p == Pressure{}
	p.Delay, p.Wait = min(max(p.Delay, unsynced), DelayMax), p.Wait || unsynced > DelayMax
	if flood := s.floodPressure(); flood.Large && (p.Large || p == Pressure{}) {
		p = Pressure{Delay: max(p.Delay, flood.Delay), Wait: p.Wait || flood.Wait, Large: true}
	}
	if turn := s.sync.turns.left(); turn > 0 && p == (Pressure{}) {
		return Pressure{Delay: turn, Large: true, Bulk: true}
	}
	if turn := s.sync.journalTurns.left(); turn > 0 && p == (Pressure{}) {
		return Pressure{Delay: turn, Bulk: true}
	}
	return p
}

// budgetUsed is how much of a running checkpoint's budget the writers have taken.
func (s *Store) budgetUsed(run *progress) int64 {
	return max(s.journal.sinceCut(run.cut), s.memoryUsed(run))
}

// floodPressure keeps large writes near DirtyBytesMax on a drive that is so fast that two batches
// hold more than that.
func (s *Store) floodPressure() Pressure {
	y := s.sync
	y.mu.Lock()
	excess := y.unsynced(true) - s.cfg.DirtyBytesMax
	y.mu.Unlock()
	if excess <= 0 {
		return Pressure{}
	}
	delay := min(y.speed.timeFor(1+excess/requestBytes), DelayMax)
	return Pressure{Delay: delay, Wait: excess > s.cfg.DirtyBytesMax/2, Large: true}
}

// lastPart is the room that the journal keeps for writes that are on their way when Wait begins.
func (j *journal) lastPart() int64 { return j.segBytes / 4 }

// roomLeft is how many bytes the journal can take before a checkpoint has to free a segment.
// growing says that nearly all of that room is in segments that are still being created.
func (j *journal) roomLeft(sp Space) (n int64, growing bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	n = int64(len(j.free)) * j.segBytes
	if j.cur != nil {
		n += j.segBytes - j.end
	}
	// A new segment takes its size twice: for itself, and for the blocks that it will hold.
	more := min(int64(len(j.segs))-j.made.Load(), sp.Free/(2*j.segBytes))
	if j.refused {
		more = 0
	}
	return n + more*j.segBytes, j.building && n < j.lastPart()
}

// progress relates a running checkpoint to the writes that arrive meanwhile. Segments are freed
// only when the checkpoint ends, so writers get the journal's remaining room step by step:
//
//	share of the budget
//	that writers used   ▲        Wait   ╱ Delay ╱
//	                    │            ╱       ╱
//	                    │         ╱       ╱
//	                    │      ╱       ╱    full speed
//	                    │   ╱       ╱
//	                    └────────────────────────▶ share of the checkpoint that is done
type progress struct {
	cut    pos
	began  time.Time
	budget int64 // bytes of the journal that may be used until the checkpoint ends

	objects int64 // that it writes
	total   int64 // work of the checkpoint, in blocks
	done    atomic.Int64
	// Writers were held back in the second half. The next checkpoint then follows at once, so that
	// they see a steady rate and not a burst and a stall.
	limiting atomic.Bool
	awaited  atomic.Bool // writes wait for its end
}

// Shares of the budget. What they leave is for writes that are on their way.
const (
	shareAtOnce = 1.0 / 16  // writers may use this before the checkpoint has done anything
	shareEarned = 10.0 / 16 // and this in step with the checkpoint
	shareLate   = 2.0 / 16  // and this with a Delay
)

// The work of a checkpoint for one object besides its blocks, in blocks.
const (
	workTables = tableBytes / BlockSize
	workFinish = 1
)

// share is how much of the checkpoint is done, from 0 to 1.
func (p *progress) share() float64 { return min(1, float64(p.done.Load())/float64(max(p.total, 1))) }

// excess is the share of the budget that writers have used too early; negative if they have not.
func (p *progress) excess(used int64) float64 {
	return float64(used)/float64(max(p.budget, 1)) - shareAtOnce - shareEarned*p.share()
}

// pressure is for writers that have used so many bytes of the journal since the cut.
func (p *progress) pressure(used int64) Pressure {
	excess, share := p.excess(used), p.share()
	if excess <= 0 {
		return Pressure{}
	}
	if share > 0.5 {
		p.limiting.Store(true)
	}
	// The delay is the time that the checkpoint needs to earn the excess, at its speed so far.
	whole := time.Since(p.began).Seconds() / max(share, 1.0/64)
	delay := time.Duration(min(excess/shareEarned*whole, DelayMax.Seconds()) * float64(time.Second))
	return Pressure{Delay: delay, Wait: excess > shareLate}
}

// delay is how long the drive needs for the unsynced writes beyond two batches: one that is
// being synced, and the next. large says that there would be no delay without the large writes.
func (y *syncer) delay() (d time.Duration, large bool) {
	y.mu.Lock()
	defer y.mu.Unlock()
	most := 2 * y.speed.batch.Load()
	limit := most
	if y.large+y.syncingLarge > 0 {
		limit = 2 * y.turns.batch(most/2)
	}
	d = y.speed.timeFor(max(0, y.requests()+y.syncingRequests-limit))
	return d, d > 0 && y.unsynced(false)/requestBytes <= most
}
