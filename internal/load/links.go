package load

import (
	"sync"
	"time"
)

// Late signs of life may only mean that a link is full. So a suspect reports what its link carries,
// and a trial measures what another node can take. A link that is merely full carries about as
// much.

const (
	// A node is outpaced if another node takes data at so many times the rate of its link.
	outpacedTimes = 4
	// TrialBytes measure that. They exceed the burst that a shaped link lets through at once.
	TrialBytes = 512 << 10
	trialShare = 40 // trials take this part of the time at most
	trialPause = 5 * time.Second

	// A node reports the mean rate of its link over a span between these.
	rateSpanLeast = 400 * time.Millisecond
	rateSpanMost  = time.Second
)

// trial is the last measurement of what this node can send to a node that keeps up.
type trial struct {
	open bool
	rate float64 // bytes a second; 0: it failed
	next time.Time
}

// outpaced reports whether a node that is far behind has a slower link than the others, or a slow
// machine. known is false while the measurements are under way. mu is held.
func (j *Judge) outpaced(p *Peer, peers []*Peer, now time.Time) (yes, known bool) {
	t := &j.trial
	switch {
	case p.fastestOther(peers, now) == nil: // its signs take seconds then
		return true, true
	case t.open:
		return false, false
	case p.rated.Before(p.since): // not even the smallest answer gets through
		return true, now.Sub(p.since) >= 2*slowAfter
	}
	return t.rate >= outpacedTimes*p.rate, true
}

// fastestOther is the node with which this one is compared; nil: there is none.
func (p *Peer) fastestOther(peers []*Peer, now time.Time) (best *Peer) {
	rivals, _ := p.rivals(peers, now)
	for _, o := range rivals {
		if best == nil || o.delay(now) < best.delay(now) {
			best = o
		}
	}
	return best
}

// beginTrial returns the node to which a trial is due because of a suspect, or nil. mu is held.
func (j *Judge) beginTrial(p *Peer, peers []*Peer, now time.Time) *Peer {
	t := &j.trial
	if t.open || now.Before(t.next) {
		return nil
	}
	other := p.fastestOther(peers, now)
	t.open = other != nil
	return other
}

// EndTrial records the answer to a trial, or that it got none.
func (j *Judge) EndTrial(began, now time.Time, answered bool) {
	took := max(now.Sub(began), time.Microsecond)
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.trial = (trial{}); answered {
		j.trial = trial{rate: TrialBytes / took.Seconds(), next: began.Add(max(trialPause, trialShare*took))}
	}
}

// GotRate records how many bytes a second a suspect's link carries, by its own LinkMeter.
func (j *Judge) GotRate(p *Peer, now time.Time, rate uint64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	p.rate, p.rated = float64(rate), now
}

// LinkMeter measures this node's link while other nodes ask for its rate.
type LinkMeter struct {
	mu      sync.Mutex
	samples []linkSample // oldest first
}

type linkSample struct {
	at      time.Time
	in, out uint64
}

// Rate returns the bytes a second of the busier direction, at least 1; 0: it is not known yet. It
// calls read when it needs another sample of the counters.
func (m *LinkMeter) Rate(now time.Time, read func() (in, out uint64)) uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	for len(m.samples) > 0 && now.Sub(m.samples[0].at) > rateSpanMost {
		m.samples = m.samples[1:]
	}
	if n := len(m.samples); n == 0 || now.Sub(m.samples[n-1].at) >= rateSpanLeast/4 {
		in, out := read()
		m.samples = append(m.samples, linkSample{now, in, out})
	}
	first, last := m.samples[0], m.samples[len(m.samples)-1]
	span := last.at.Sub(first.at)
	if span < rateSpanLeast || last.in < first.in || last.out < first.out {
		return 0
	}
	return 1 + uint64(float64(max(last.in-first.in, last.out-first.out))/span.Seconds())
}
