package load

import (
	"math"
	"sync"
	"sync/atomic"
	"time"
)

// Pace says how much resync and scrub may take, between their floor and their ceiling: what clients
// leave.
//
// It measures how long writes take from their number to their commit, how long rounds of flushes
// take, and how long reads wait for a drive or a holder. It compares that with what is normal: the
// same while nothing, or only the floor, is copied, and with as many replicas. If clients wait
// longer than that, by more than the slack, the share shrinks at once. Otherwise it grows slowly.
// Without clients it is everything.
//
// What is normal changes with the load of the machines. So copying pauses now and then, to measure
// it.
type Pace struct {
	writes, flushes gauges
	reads           gauges        // only the first is used
	taken           atomic.Int64  // bytes copied since the last look
	share           atomic.Uint64 // bits of a float64, 0 to 1
	breath          atomic.Bool   // nothing may be copied until the next look
	looks           int           // Look's alone
	// looks in a row in which no client did anything; Look's alone
	quiet int
	// looks until the copying counts as ended; Look's alone
	copying int

	budget budget
}

const (
	// PaceInterval is the time between two looks.
	PaceInterval = 100 * time.Millisecond

	paceSlack = 1.2 // clients keep over 80 % of their speed,
	// as they do where a write takes so much longer from its number to its commit: that is about
	// half of what its client waits for
	paceWrites  = 1.35
	paceShrink  = 0.5  // of the share, at one look
	paceGrow    = 0.02 // at one look
	paceStart   = 0.3  // what begins beside clients at most has
	paceQuiet   = 5    // looks without any client after which there is none
	paceGap     = 10   // the same for copying, which on slow drives has gaps between shards
	paceBreath  = 10   // one look in so many is without copying
	paceSamples = 4    // fewer say nothing
	floorSlack  = 1.2  // copying up to so many times the floor counts as the floor

	// How far one look moves what is normal: while copying pauses for that, while there is nothing
	// to copy, and at the floor.
	weightBreath = 1.0 / 3
	weightIdle   = 1.0 / 16
	weightFloor  = 1.0 / 64
)

// Writes returns the gauge of writes that go to so many other replicas.
func (p *Pace) Writes(replicas int) *Gauge { return p.writes.of(replicas) }

// Flushes returns the gauge of rounds of flushes with so many other replicas.
func (p *Pace) Flushes(replicas int) *Gauge { return p.flushes.of(replicas) }

// Reads returns the gauge of reads that wait for a drive or a holder.
func (p *Pace) Reads() *Gauge { return p.reads.of(0) }

// gauges measure one thing, such as writes, apart for each number of other replicas that have a
// part in it. The last gauge also stands for larger numbers.
type gauges [5]Gauge

func (gs *gauges) of(replicas int) *Gauge { return &gs[min(replicas, len(gs)-1)] }

// active says that something is under way, or has ended since the last look.
func (gs *gauges) active() bool {
	for i := range gs {
		if gs[i].n.Load() > gs[i].kept || gs[i].open.Load() > 0 {
			return true
		}
	}
	return false
}

// look returns the longest delay that any gauge shows, as a part of slack.
func (gs *gauges) look(now time.Duration, atFloor bool, weight, slack float64) (slower float64) {
	fewer := 0.0 // what is normal with fewer replicas, where it is not known for as many
	for i := range gs {
		slower = max(slower, gs[i].look(now, atFloor, weight, fewer)/slack)
		fewer = max(fewer, gs[i].normal)
	}
	return slower
}

// Gauge measures how long something takes now, and how long it takes when nothing is in its way.
// What has begun and not ended counts too: where everything waits, nothing ends.
type Gauge struct {
	n, sum      atomic.Int64
	open, begun atomic.Int64 // how many are under way, and the sum of when they began, since start
	normal      float64      // Look's alone
	kept        int64        // samples that were too few for the last look; Look's alone
}

// Begin returns now, for Record or Drop.
func (ga *Gauge) Begin(now time.Duration) time.Duration {
	ga.open.Add(1)
	ga.begun.Add(int64(now))
	return now
}

// Record is for what has been done.
func (ga *Gauge) Record(began, now time.Duration) {
	ga.Drop(began)
	ga.n.Add(1)
	ga.sum.Add(int64(now - began))
}

// Drop is for what ends without having been done.
func (ga *Gauge) Drop(began time.Duration) {
	ga.open.Add(-1)
	ga.begun.Add(-int64(began))
}

// look returns how many times the normal it took since the last look; 0: not known. What it sees
// while atFloor is true is normal. Until then other stands for normal, if it is not 0.
func (ga *Gauge) look(now time.Duration, atFloor bool, weight, other float64) float64 {
	open := float64(ga.open.Load())
	// so far, of all that is under way
	waited := max(0, open*float64(now)-float64(ga.begun.Load()))
	normal := ga.normal
	if normal == 0 {
		normal = other
	}
	n := ga.n.Load()
	if ga.kept = 0; n < paceSamples {
		ga.kept = n
		if waited/max(open, 1) > paceSlack*normal && normal > 0 {
			return waited / open / normal
		}
		return 0
	}
	sum := float64(ga.sum.Swap(0))
	mean := sum / float64(n)
	ga.n.Add(-n)
	switch {
	case ga.normal == 0 && (atFloor || other == 0):
		ga.normal, normal = mean, mean
	case atFloor:
		ga.normal += (mean - ga.normal) * weight
		normal = ga.normal
	}
	return max(mean, (sum+waited)/(float64(n)+open)) / max(normal, 1)
}

// Look sets the share. One goroutine calls it every PaceInterval. floor is what is always allowed,
// in bytes a second.
func (p *Pace) Look(now time.Duration, floor float64) {
	taken := float64(p.taken.Swap(0))
	some := p.writes.active() || p.flushes.active() || p.reads.active()
	atFloor, weight := taken <= floorSlack*floor*PaceInterval.Seconds(), weightFloor
	breath := p.breath.Load()
	switch {
	case breath:
		weight = weightBreath
	case taken == 0:
		weight = weightIdle
	}
	p.looks++
	if p.copying = max(0, p.copying-1); taken > 0 {
		p.copying = paceGap
	}
	p.breath.Store(some && taken > 0 && p.looks%paceBreath == 0)
	slower := max(p.writes.look(now, atFloor, weight, paceWrites), p.flushes.look(now, atFloor, weight, paceSlack),
		p.reads.look(now, atFloor, weight, paceSlack))
	share := p.Share()
	if some {
		p.quiet = 0
	} else {
		p.quiet++
	}
	switch {
	case p.quiet >= paceQuiet:
		share = 1
	case slower > 1 && !atFloor:
		share *= paceShrink
	case breath: // it says nothing of the copying
	case p.copying == 0:
		share = paceStart
	case slower > 0 || atFloor:
		share = min(1, share+paceGrow)
	}
	p.share.Store(math.Float64bits(share))
}

// Share is 0 at the floor, and 1 at the ceiling.
func (p *Pace) Share() float64 { return math.Float64frombits(p.share.Load()) }

// Between is where the share is between a floor and a ceiling.
func (p *Pace) Between(floor, ceiling int64) int64 {
	return min(floor, ceiling) + int64(p.Share()*float64(max(0, ceiling-floor)))
}

// budget is what may be copied now.
type budget struct {
	mu     sync.Mutex
	bytes  float64 // below 0: somebody has copied more than there was, and the next one waits
	filled time.Time
}

// burst is how much may be copied at once after a rest: what is allowed in so much time.
const burst = 50 * time.Millisecond

// Take returns 0 if n bytes may be copied now at a rate in bytes a second, and counts them.
// Otherwise it returns when to ask again.
func (p *Pace) Take(now time.Time, rate float64, n int) time.Duration {
	bu := &p.budget
	bu.mu.Lock()
	defer bu.mu.Unlock()
	bu.bytes = min(bu.bytes+rate*now.Sub(bu.filled).Seconds(), rate*burst.Seconds())
	bu.filled = now
	switch {
	case p.breath.Load():
		return PaceInterval / 4
	case bu.bytes <= 0:
		delay := time.Duration(-bu.bytes / rate * float64(time.Second))
		return min(max(delay, time.Millisecond), time.Second) // the speed may be raised
	}
	bu.bytes -= float64(n)
	p.taken.Add(int64(n))
	return 0
}
