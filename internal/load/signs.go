package load

import (
	"cmp"
	"sync/atomic"
	"time"
)

const (
	signPause     = time.Second // between two signs of life
	signShare     = 20          // signs take this part of the time at most
	signPauseMost = 5 * time.Second
	signFresh     = 12 * time.Second       // for how long a sign, or another node's word, counts
	slowMin       = 250 * time.Millisecond // a sign that takes less is in time
	// a slow node's signs take so much longer than those of most others
	slowTimes = 5
	slowAlone = 2 * time.Second // or so long, if there are no others
)

// Peer is what a Judge knows of another node's speed, mostly from its signs of life.
type Peer struct {
	slow atomic.Bool

	asked time.Time     // when the one under way was asked for; zero: none is
	took  time.Duration // what the last one took
	came  time.Time     // when it came; zero: there was none yet
	least time.Duration // that one has ever taken
	next  time.Time     // when to ask again
	since time.Time     // since when they are far behind those of the others; zero: they are not
	late  int           // since then
	good  int           // in time, in a row, while the node is slow
	until time.Time     // it stays out until then
	told  time.Time     // when it was last told that it is slow
	pause time.Duration // how long it stayed out last

	rate    float64   // bytes a second that its link carries
	rated   time.Time // when it said so
	excused time.Time // when its drives were last to blame, and ours were busy too
	cleared time.Time // until then it is no suspect, because its link was found to be only full
	resting bool      // its last sign said that it rests (R38)

	detour bool      // the node is reached through another one
	heard  time.Time // when anything last arrived from it
}

// Slow reports that the node should stay out of the in-sync sets that can do without it.
func (p *Peer) Slow() bool { return p.slow.Load() }

func (p *Peer) suspect() bool { return !p.since.IsZero() }

// lateFrom is the time from which a sign is late.
func (p *Peer) lateFrom() time.Duration {
	if p.detour {
		return slowAlone
	}
	return slowMin
}

// delay is what a sign takes now; 0: not known.
func (p *Peer) delay(now time.Time) (d time.Duration) {
	if now.Sub(p.came) < signFresh {
		d = p.took
	}
	if !p.asked.IsZero() {
		d = max(d, now.Sub(p.asked))
	}
	return d
}

// rivals returns the nodes with which this one is compared, and the time from which a sign is late
// in that comparison.
func (p *Peer) rivals(peers []*Peer, now time.Time) (list []*Peer, lateFrom time.Duration) {
	var alike, unlike []*Peer
	for _, o := range peers {
		switch {
		case o == p || o.delay(now) == 0:
		case o.detour == p.detour:
			alike = append(alike, o)
		default:
			unlike = append(unlike, o)
		}
	}
	if len(alike) == 0 {
		return unlike, slowAlone
	}
	return alike, p.lateFrom()
}

// farBehind says that a node's signs take much longer than those of most others, which are in time.
func (p *Peer) farBehind(peers []*Peer, now time.Time) bool {
	d, faster := p.delay(now), 0
	if len(peers) == 1 {
		return d >= slowAlone
	}
	rivals, lateFrom := p.rivals(peers, now)
	for _, o := range rivals {
		if x := o.delay(now); x < lateFrom && x*slowTimes <= d {
			faster++
		}
	}
	return d >= lateFrom && 2*faster > len(rivals)
}

// signDue leaves the link of a slow node alone until its pause ends.
func (p *Peer) signDue(now time.Time) bool {
	return p.asked.IsZero() && now.After(p.next) && !now.Before(p.until)
}

// BeginSign records that a sign of life is asked for. It returns false if one is under way already.
func (j *Judge) BeginSign(p *Peer, now time.Time) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	if !p.asked.IsZero() {
		return false
	}
	p.asked = now
	return true
}

// EndSign records that the sign came, or that its connection ended instead. first says that the
// node had given none lately, so that [Judge.KeepsUp] may have another answer now.
func (j *Judge) EndSign(p *Peer, now time.Time, came, resting bool) (first bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	took := now.Sub(p.asked)
	p.asked = time.Time{}
	if came {
		first = now.Sub(p.came) >= signFresh
		p.least = min(took, cmp.Or(p.least, took))
		p.took, p.came, p.resting = took, now, resting
	}
	intime := came && took < p.lateFrom()
	if p.good++; !intime {
		p.good = 0
	}
	switch {
	case !p.suspect() || p.Slow():
		p.next = now.Add(min(max(signPause, signShare*took), signPauseMost))
	case came && !intime:
		p.late++
	}
	return first
}

// Delay returns what a node's sign takes now, or 0 if that is not known. It also returns the least
// that one has ever taken, and whether one is under way.
func (j *Judge) Delay(p *Peer, now time.Time) (delay, least time.Duration, underWay bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return p.delay(now), p.least, !p.asked.IsZero()
}

// KeepsUp reports whether a node that is not slow has shown that it would not hold clients up. ask
// says that this takes a new sign. restarted makes its earlier signs void.
func (j *Judge) KeepsUp(p *Peer, now time.Time, restarted bool) (ok, ask bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if restarted || p.resting && now.Sub(p.came) >= signPause {
		p.came = time.Time{}
	}
	age := now.Sub(p.came)
	if age >= signFresh {
		return false, true
	}
	// a late one is compared first
	return !p.resting && (p.took < p.lateFrom() || age > slowAfter && !p.suspect()), false
}
