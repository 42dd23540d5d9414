package replica

import (
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// R36: a node is taken out of a set only if that makes guests faster. This file decides what counts
// as evidence against it. There are three questions:
//
//	silent     It owes an answer, and nothing arrives from it.             2 s
//	neglects   It talks, but one request gets no answer.                   that request's limit
//	outpaced   Its signs of life are late (slow.go), and the other         at once
//	           nodes' links can carry several times what its own does.
//
// Time in which this process had no processor counts for none of them. Time behind earlier data on
// a connection that makes progress does not count for the second. A link that is merely full fails
// the third.

const (
	// queueMost bounds the time that is put down to a queue, since a sign of life may get lost too.
	queueMost = time.Minute

	// A node is outpaced if another node takes data at so many times the rate of its link.
	outpacedTimes = 4
	// trialBytes measure that. They exceed the burst that a shaped link lets through at once.
	trialBytes = 512 << 10
	trialShare = 40 // trials take this part of the time at most
	trialPause = 5 * time.Second

	// A node reports the mean rate of its link over a span between these.
	rateSpanLeast = 400 * time.Millisecond
	rateSpanMost  = time.Second

	// starvedShare is the share of lost time from which on a node compares no others.
	starvedShare = 0.25
)

// Flags of KindPing, beside wire.FlagPath. Older releases ignore them.
const (
	flagYouAreSlow = 1
	// flagRate asks for the rate of the node's link. An answer with this flag has it in From, in
	// bytes a second. 0 says that the node has yet to measure it.
	flagRate = 8
	// flagResting, in an answer, asks to leave the node out of sets that have copies enough.
	flagResting = 4
)

// silenceMax is replicaSilenceMax, and the time that this process has lost meanwhile.
func (e *Engine) silenceMax() time.Duration { return e.cfg.Pulse.Stretch(replicaSilenceMax) }

// silent reports whether nothing has arrived from a node since some time, and that is too long.
func (e *Engine) silent(silence time.Duration) bool {
	return silence > replicaSilenceMax && silence > e.silenceMax()
}

// grace is how much longer than its limit an answer on this lane may take now.
func (p *peer) grace(now time.Time) time.Duration {
	lost := p.e.silenceMax() - replicaSilenceMax
	if p.e.silent(p.silenceHere(now)) {
		return lost
	}
	p.e.slow.mu.Lock()
	defer p.e.slow.mu.Unlock()
	return lost + min(p.signs.delay(now), queueMost)
}

// neglects reports whether a member that talks has owed an acknowledgement for too long. It has not
// while our own drive is no quicker with the same entries. mu of the group is held.
func (l *leading) neglects(m *member, now time.Time) bool {
	owed := now.Sub(m.owing)
	return owed > syncSilenceMax && owed > syncSilenceMax+m.peer().grace(now) && l.log.journaled > m.acked
}

// trial is the last measurement of what this node can send to a node that keeps up.
type trial struct {
	open bool
	rate float64 // bytes a second; 0: it failed
	next time.Time
}

// outpaced reports whether a node that is far behind has a slower link than the others, or a slow
// machine. known is false while the measurements are under way. slow.mu is held.
func (p *peer) outpaced(peers []*peer, now time.Time) (yes, known bool) {
	s, t := &p.signs, &p.e.slow.trial
	switch {
	case p.fastestOther(peers, now) == nil: // its signs take seconds then
		return true, true
	case t.open:
		return false, false
	case s.rated.Before(s.since): // not even the smallest answer gets through
		return true, now.Sub(s.since) >= 2*slowAfter
	}
	return t.rate >= outpacedTimes*s.rate, true
}

// fastestOther is the node with which this one is compared; nil: there is none. slow.mu is held.
func (p *peer) fastestOther(peers []*peer, now time.Time) (best *peer) {
	rivals, _ := p.signs.rivals(peers, now)
	for _, o := range rivals {
		if best == nil || o.signs.delay(now) < best.signs.delay(now) {
			best = o
		}
	}
	return best
}

// beginTrial returns the node to which a trial is due because of a suspect, or nil. slow.mu is
// held.
func (p *peer) beginTrial(peers []*peer, now time.Time) *peer {
	t := &p.e.slow.trial
	if t.open || now.Before(t.next) {
		return nil
	}
	other := p.fastestOther(peers, now)
	t.open = other != nil
	return other
}

// runTrial measures how quickly the node takes data.
func (p *peer) runTrial(b *wire.Batch) {
	began := time.Now()
	done := func(a *wire.Frame, _ *wire.Batch) {
		took := max(time.Since(began), time.Microsecond)
		p.e.slow.mu.Lock()
		defer p.e.slow.mu.Unlock()
		if p.e.slow.trial = (trial{}); a != nil {
			p.e.slow.trial = trial{rate: trialBytes / took.Seconds(), next: began.Add(max(trialPause, trialShare*took))}
		}
	}
	if !p.signLane.Load().call(&wire.Header{Kind: wire.KindPing}, nil, make([]byte, trialBytes), nil, syncSilenceMax, done, b) {
		done(nil, b)
	}
}

// askForRate asks what the node's link carries. It asks on a lane of each kind, since one of them
// is likely to have a long queue.
func (p *peer) askForRate(b *wire.Batch) {
	done := func(a *wire.Frame, _ *wire.Batch) {
		if a == nil || a.Flags&flagRate != 0 && a.From == 0 {
			return
		}
		p.e.slow.mu.Lock()
		defer p.e.slow.mu.Unlock()
		p.signs.rate, p.signs.rated = float64(a.From), time.Now()
	}
	for _, bulk := range []bool{false, true} {
		p.lane(0, bulk).call(&wire.Header{Kind: wire.KindPing, Flags: flagRate}, nil, nil, nil, callLimit, done, b)
	}
}

// pinged answers a ping, and what its flags ask.
func (e *Engine) pinged(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	h := wire.Header{Kind: f.Kind | wire.KindAnswer, ID: f.ID, Group: f.Group, Term: f.Term}
	if f.Flags&flagYouAreSlow != 0 {
		e.slow.mu.Lock()
		e.slow.told = time.Now()
		e.slow.mu.Unlock()
	}
	if f.Flags&flagRate != 0 && e.cfg.LinkBytes != nil {
		h.Flags, h.From = flagRate, e.slow.link.rate(e.cfg.LinkBytes)
	}
	if e.cfg.Resting != nil && e.cfg.Resting() {
		h.Flags |= flagResting
	}
	c.Send(&h, nil, wire.LifeFor(f), nil)
	b.Flush(c)
}

// linkMeter measures this node's link while other nodes ask for its rate.
type linkMeter struct {
	mu      sync.Mutex
	samples []linkSample // oldest first
}

type linkSample struct {
	at      time.Time
	in, out uint64
}

// rate returns the bytes a second of the busier direction, at least 1; 0: it is not known yet.
func (m *linkMeter) rate(read func() (in, out uint64)) uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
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
