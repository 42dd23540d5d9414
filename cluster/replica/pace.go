package replica

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// pace says how much resync and scrub may take, between their floor and their ceiling: what clients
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
type pace struct {
	writes, flushes gauges
	reads           gauges        // only the first is used
	taken           atomic.Int64  // bytes copied since the last look
	share           atomic.Uint64 // bits of a float64, 0 to 1
	breath          atomic.Bool   // nothing may be copied until the next look
	looks           int           // the ticker's alone
	// looks in a row in which no client did anything; the ticker's alone
	quiet int
	// looks until the copying counts as ended; the ticker's alone
	copying int

	budget budget
	whole  atomic.Uint64 // index of a map in which no resync needs this node
}

const (
	paceTicks = 2   // ticks between two looks
	paceSlack = 1.2 // clients keep over 80 % of their speed,
	// as they do where a write takes so much longer from its number to its commit: that is about
	// half of what its client waits for
	paceWrites = 1.35
	paceShrink = 0.5  // of the share, at one look
	paceGrow   = 0.02 // at one look
	paceStart  = 0.3  // what begins beside clients at most has
	paceQuiet  = 5    // looks without any client after which there is none
	paceGap    = 10   // the same for copying, which on slow drives has gaps between shards
	paceSample = 8    // one write in so many is measured
	paceBreath = 10   // one look in so many is without copying
)

// gauges measure one thing, such as writes, apart for each number of other replicas that have a
// part in it. The last gauge also stands for larger numbers.
type gauges [5]gauge

func (gs *gauges) of(replicas int) *gauge { return &gs[min(replicas, len(gs)-1)] }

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

// gauge measures how long something takes now, and how long it takes when nothing is in its way.
// What has begun and not ended counts too: where everything waits, nothing ends.
type gauge struct {
	n, sum      atomic.Int64
	open, begun atomic.Int64 // how many are under way, and the sum of when they began, since start
	normal      float64      // the ticker's alone
	kept        int64        // samples that were too few for the last look; the ticker's alone
}

// begin returns when, for end or drop.
func (ga *gauge) begin(now time.Duration) time.Duration {
	ga.open.Add(1)
	ga.begun.Add(int64(now))
	return now
}

func (ga *gauge) record(began, now time.Duration) {
	ga.drop(began)
	ga.n.Add(1)
	ga.sum.Add(int64(now - began))
}

// drop is for what ends without having been done.
func (ga *gauge) drop(began time.Duration) {
	ga.open.Add(-1)
	ga.begun.Add(-int64(began))
}

// look returns how many times the normal it took since the last look; 0: not known. What it sees
// while atFloor is true is normal. Until then other stands for normal, if it is not 0.
func (ga *gauge) look(now time.Duration, atFloor bool, weight, other float64) float64 {
	open := float64(ga.open.Load())
	// so far, of all that is under way
	waited := max(0, open*float64(now)-float64(ga.begun.Load()))
	normal := ga.normal
	if normal == 0 {
		normal = other
	}
	n := ga.n.Load()
	if ga.kept = 0; n < 4 {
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

// look is called every paceTicks ticks. floor is what is always allowed, in bytes a second.
func (p *pace) look(now time.Duration, floor float64) {
	seconds := (paceTicks * tickInterval).Seconds()
	taken := float64(p.taken.Swap(0))
	some := p.writes.active() || p.flushes.active() || p.reads.active()
	atFloor, weight := taken <= 1.2*floor*seconds, 1.0/64
	breath := p.breath.Load()
	switch {
	case breath:
		weight = 1.0 / 3
	case taken == 0:
		weight = 1.0 / 16
	}
	p.looks++
	if p.copying = max(0, p.copying-1); taken > 0 {
		p.copying = paceGap
	}
	p.breath.Store(some && taken > 0 && p.looks%paceBreath == 0)
	slower := max(p.writes.look(now, atFloor, weight, paceWrites), p.flushes.look(now, atFloor, weight, paceSlack),
		p.reads.look(now, atFloor, weight, paceSlack))
	share := p.get()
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

func (p *pace) get() float64 { return math.Float64frombits(p.share.Load()) }

// between is where the share is between a floor and a ceiling.
func (p *pace) between(floor, ceiling int64) int64 {
	return min(floor, ceiling) + int64(p.get()*float64(max(0, ceiling-floor)))
}

// resyncSpeed is how many bytes a second this node may copy to others now.
func (e *Engine) resyncSpeed() int64 {
	s := &e.agreed().Settings
	d := state.DefaultSettings()
	if e.cfg.SharesNetwork != nil && e.cfg.SharesNetwork() {
		return min(orDefault(s.RecoveryFloor, d.RecoveryFloor), orDefault(s.RecoverySpeed, d.RecoverySpeed))
	}
	return e.pace.between(orDefault(s.RecoveryFloor, d.RecoveryFloor), orDefault(s.RecoverySpeed, d.RecoverySpeed))
}

// ScrubSpeed is how many bytes a second each disk of this node may be scrubbed at now: no more than
// the floor while a resync needs the disk.
func (e *Engine) ScrubSpeed() int64 {
	m := e.agreed()
	d := state.DefaultSettings()
	floor, ceiling := orDefault(m.Settings.ScrubFloor, d.ScrubFloor), orDefault(m.Settings.ScrubSpeed, d.ScrubSpeed)
	if e.pace.whole.Load() != m.Index {
		if resyncing(m, e.self().Node) {
			return min(floor, ceiling)
		}
		e.pace.whole.Store(m.Index)
	}
	return e.pace.between(floor, ceiling)
}

// ScrubPeriod is how often a round of the scrub begins. An operator who raises its speed above the
// default wants results soon: then rounds follow each other.
func (e *Engine) ScrubPeriod() time.Duration {
	if e.agreed().Settings.ScrubSpeed > state.DefaultSettings().ScrubSpeed {
		return 0
	}
	return e.cfg.ScrubPeriod
}

// resyncing says that a node, or another one with a copy of the same group, can be brought up to
// date now.
func resyncing(m *state.Map, node state.NodeID) bool {
	for _, sg := range m.Groups {
		if !isTarget(sg.Target, node) {
			continue
		}
		for _, t := range sg.Target {
			if n := m.Node(t); n != nil && n.Up && !isMember(sg.InSync, state.Member{Node: t, Inc: n.Inc}) {
				return true
			}
		}
	}
	return false
}

func orDefault(v, d int64) int64 {
	if v <= 0 {
		return d
	}
	return v
}

// lookAtPace is the ticker's.
func (e *Engine) lookAtPace() {
	e.pace.look(e.now(), float64(orDefault(e.agreed().Settings.RecoveryFloor, state.DefaultSettings().RecoveryFloor)))
	e.Stats.ResyncAllowed.Store(e.resyncSpeed())
}

// budget is what may be copied now.
type budget struct {
	mu     sync.Mutex
	bytes  float64 // below 0: somebody has copied more than there was, and the next one waits
	filled time.Time
}

// burst is how much may be copied at once after a rest: what is allowed in so much time.
const burst = 50 * time.Millisecond

// payCopy waits until n bytes more may be copied at the node's pace.
func (e *Engine) payCopy(ctx context.Context, n int) error {
	bu := &e.pace.budget
	for {
		rate := float64(e.resyncSpeed())
		bu.mu.Lock()
		now := time.Now()
		bu.bytes = min(bu.bytes+rate*now.Sub(bu.filled).Seconds(), rate*burst.Seconds())
		bu.filled = now
		breath := e.pace.breath.Load()
		ok := bu.bytes > 0 && !breath
		if ok {
			bu.bytes -= float64(n)
		}
		delay := time.Duration(-bu.bytes / rate * float64(time.Second))
		bu.mu.Unlock()
		if ok {
			e.pace.taken.Add(int64(n))
			e.Stats.BackgroundBytes.Add(int64(n))
			e.due.ticker.Rouse()
			return nil
		}
		if breath {
			delay = tickInterval / 2
		}
		if err := wait.Sleep(ctx, min(max(delay, time.Millisecond), time.Second)); err != nil { // the speed may be raised
			return err
		}
	}
}
