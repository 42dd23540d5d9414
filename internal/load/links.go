package load

import (
	"sync"
	"time"
)

// Late signs of life may only mean that a link is full. So a suspect reports what its link carries,
// and a trial measures what another node can take. A link that is merely full carries about as
// much.
//
// They may also mean that a drive is busy. It then stalls the goroutine that reads a connection,
// and the signs wait behind that. The link is nearly idle meanwhile, so any trial outpaces it. When
// all drives are overloaded, they stall in turn, and that says nothing against one of their nodes.

const (
	// A node is outpaced if another node takes data at so many times the rate of its link.
	outpacedTimes = 4
	// TrialBytes measure that. They exceed the burst that a shaped link lets through at once.
	TrialBytes = 512 << 10
	trialShare = 40 // trials take this part of the time at most
	trialPause = 5 * time.Second
	rateWait   = 2 * time.Second // for the suspect's report

	// A node reports the mean rate of its link over a span between these.
	rateSpanLeast = 400 * time.Millisecond
	rateSpanMost  = time.Second
	// Its readers count as held up if they wait for this share of the span.
	heldShare = 0.25
)

// trial is the last measurement of what this node can send to a node that keeps up.
type trial struct {
	open bool
	rate float64 // bytes a second; 0: it failed
	next time.Time
}

// outpaced reports whether a node that is far behind has a slower link than the others, or a slow
// machine. known is false while the measurements are under way. mu is held.
func (j *Judge) outpaced(p *Peer, peers []*Peer, now time.Time, own Own) (yes, known bool) {
	t := &j.trial
	switch {
	case !p.excused.Before(p.since):
		return false, true
	case p.fastestOther(peers, now) == nil: // its signs take seconds then
		return true, true
	case t.open:
		return false, false
	case p.rated.Before(p.since):
		// Not even the smallest answer gets through, in a time that suffices for a whole trial.
		// Busy drives can stall all its readers, so if ours are busy, we wait for its excuse.
		return t.rate >= TrialBytes/rateWait.Seconds(), !own.BusyDrive && now.Sub(p.since) >= rateWait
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

// GotRate records how many bytes a second a suspect's link carries, by its own LinkMeter. drives
// says that busy drives hold its readers up, and that this node has a busy drive too.
func (j *Judge) GotRate(p *Peer, now time.Time, rate uint64, drives bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	p.rate, p.rated = float64(rate), now
	if drives {
		p.excused = now
	}
}

// LinkMeter measures this node's link while other nodes ask for its rate.
type LinkMeter struct {
	mu      sync.Mutex
	samples []linkSample // oldest first

	heldMu  sync.Mutex    // guards what follows; readers do not wait for a sample
	readers int           // that are held up now
	held    time.Duration // for so long any have been, in all
	counted time.Time     // held is as of then
}

type linkSample struct {
	at      time.Time
	in, out uint64
	held    time.Duration
}

// Hold records that a reader of the link begins (1) or ends (-1) to wait for a drive. It returns
// for how long any have waited in all.
func (m *LinkMeter) Hold(now time.Time, change int) time.Duration {
	m.heldMu.Lock()
	defer m.heldMu.Unlock()
	if m.readers > 0 {
		m.held += now.Sub(m.counted)
	}
	m.readers, m.counted = m.readers+change, now
	return m.held
}

// Rate returns the bytes a second of the busier direction, at least 1; 0: it is not known yet. It
// calls read when it needs another sample of the counters. held says that the rate is not what the
// link can carry, because its readers were held up.
func (m *LinkMeter) Rate(now time.Time, read func() (in, out uint64)) (rate uint64, held bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for len(m.samples) > 0 && now.Sub(m.samples[0].at) > rateSpanMost {
		m.samples = m.samples[1:]
	}
	if n := len(m.samples); n == 0 || now.Sub(m.samples[n-1].at) >= rateSpanLeast/4 {
		in, out := read()
		m.samples = append(m.samples, linkSample{now, in, out, m.Hold(now, 0)})
	}
	first, last := m.samples[0], m.samples[len(m.samples)-1]
	span := last.at.Sub(first.at)
	if span < rateSpanLeast || last.in < first.in || last.out < first.out {
		return 0, false
	}
	rate = 1 + uint64(float64(max(last.in-first.in, last.out-first.out))/span.Seconds())
	return rate, (last.held - first.held).Seconds() >= heldShare*span.Seconds()
}
