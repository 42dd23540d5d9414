package load

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// A replica behind a slow link holds up every write of its groups. It leaves their sets, as far as
// enough copies stay, and returns when it keeps up.
//
// Everybody is slow in a busy cluster, so slowness is a comparison. Nodes that exchange data ask
// each other for signs of life, on the lane that carries the most, and so behind the data that
// waits there. A node whose signs take long, while those of most others come in time, is a suspect.
// The data may be our own, and its link as good as any. So it is slow only if it is also outpaced
// (links.go):
//
//	         two late signs, or one that does not come while the node talks
//	keeps up ──────────────────────────────────────────────────────────────▶ slow
//	         ◀──────────────────────────────────────────────────────────────
//	         a pause, and then signs that come in time
//
// The pause grows each time: a link may carry signs of life and no data.
//
// A node can't tell whether it is slow or all others are. So it is told. One that was told, and
// gets late signs from most others, gives its groups away. Its clients wait until then, so it is
// told at once and on every lane: a sign can be seconds behind the data on its lane.
//
// Two nodes that store all copies have no third to compare with. Each takes the other for slow if
// signs take seconds, so that the status shows it. Neither is told, since either may be the cause.
//
// A detour is slower than a direct path by its nature. So nodes that are reached by detours are
// compared with each other, and their signs are in time unless they take seconds. A node that is
// the only one of its kind is compared with the other kind, by the same generous limit.

const (
	signsMax   = 4                // that are asked for at one look
	slowAfter  = time.Second      // for so long a suspect's signs must be late
	tellEvery  = 5 * time.Second  // a slow node is told so
	goodSigns  = 3                // in time, in a row, and a slow node returns
	pauseFirst = 10 * time.Second // how long it stays out at least
	pauseMost  = 10 * time.Minute
	// The pause doubles if the node is slow again within so many times its last pause.
	relapseTimes = 10

	// starvedShare is the share of lost time from which on a node compares no others.
	starvedShare = 0.25
)

// Judge decides for one node which other nodes are slow, and whether it is slow itself (R36). Its
// zero value is ready, and it is safe for concurrent use.
type Judge struct {
	self atomic.Bool // this node is slow

	mu    sync.Mutex // guards what follows, and each Peer; no other lock is taken under it
	told  time.Time  // when another node last said that this one is slow
	ceded time.Time  // when this one last gave way as the cluster's leader
	trial trial
}

// Seen is what the caller knows of another node at one look.
type Seen struct {
	Peer      *Peer
	Connected bool
	Detour    bool      // it is reached through a third node
	Heard     time.Time // when anything last arrived from it
}

// Own is what the caller knows of its own node at one look.
type Own struct {
	Exchanged bool    // data was exchanged since the last look
	BusyDrive bool    // the syncs of some drive have been slow lately
	Lost      float64 // the share of the time in which this process lately had no processor
}

// Orders are the result of one look. The lists hold indexes into the nodes that were seen.
type Orders struct {
	Out     []int // these have become slow
	Back    []int // these were slow, and keep up again
	Dial    []int // these are slow and not connected; no group would dial them
	Tell    []int // tell these that they are slow, for their [Judge.Told]
	AskRate []int // ask these suspects what their links carry, for [Judge.GotRate]
	AskSign []int // ask these for a sign of life, with [Judge.BeginSign]
	Trial   []int // send TrialBytes to this node, for [Judge.EndTrial]; there is one at most

	SelfSlow bool // this node has become slow
	Cede     bool // it should give up the lead of the cluster, if it has it
}

// Look judges all nodes. It is called a few times a second.
func (j *Judge) Look(now time.Time, all []Seen, own Own) (o Orders) {
	j.mu.Lock()
	defer j.mu.Unlock()
	var peers []*Peer
	for _, s := range all {
		s.Peer.detour, s.Peer.heard = s.Detour, s.Heard
		if s.reachable() {
			peers = append(peers, s.Peer)
		}
	}
	told, late := now.Sub(j.told) < signFresh, 0
	for i, s := range all {
		p := s.Peer
		if !s.reachable() {
			if p.Slow() {
				o.Dial = append(o.Dial, i)
			}
			continue
		}
		if p.delay(now) >= p.lateFrom() {
			late++
		}
		switch {
		case p.Slow() && p.good >= goodSigns && now.After(p.until):
			p.slow.Store(false)
			o.Back = append(o.Back, i)
		case !p.Slow() && j.provesSlow(p, peers, now, own):
			p.takeOut(now)
			o.Out = append(o.Out, i)
		}
		if p.suspect() {
			o.AskRate = append(o.AskRate, i)
			if other := j.beginTrial(p, peers, now); other != nil {
				o.Trial = []int{slices.IndexFunc(all, func(s Seen) bool { return s.Peer == other })}
			}
		}
		if p.Slow() && len(peers) > 1 && now.Sub(p.told) >= tellEvery {
			p.told, o.Tell = now, append(o.Tell, i)
		}
		if p.signDue(now) && (own.Exchanged && len(o.AskSign) < signsMax || told || p.Slow() || p.suspect()) {
			o.AskSign = append(o.AskSign, i)
		}
	}
	self := told && (j.self.Load() || 2*late > len(peers))
	o.SelfSlow = !j.self.Swap(self) && self
	if o.Cede = self && now.Sub(j.ceded) > signFresh; o.Cede {
		j.ceded = now
	}
	return o
}

func (s Seen) reachable() bool { return s.Connected || !s.Peer.asked.IsZero() }

// provesSlow makes a node a suspect, clears it, or reports that it is slow. mu is held.
func (j *Judge) provesSlow(p *Peer, peers []*Peer, now time.Time, own Own) bool {
	switch {
	case p.delay(now) < p.lateFrom(), p.suspect() && now.Sub(p.since) > signFresh:
		p.since = time.Time{}
	case now.Before(p.cleared), !p.farBehind(peers, now):
	case own.Lost >= starvedShare:
		p.since = time.Time{}
	case !p.suspect():
		p.since, p.late = now, 0
	case p.staysBehind(now):
		outpaced, known := j.outpaced(p, peers, now, own)
		if known && !outpaced {
			p.since, p.cleared = time.Time{}, now.Add(signPause)
		}
		return known && outpaced
	}
	return false
}

// staysBehind reports that a suspect was not just stopped for a moment: two more of its signs were
// late, or one does not come although the node talks.
func (p *Peer) staysBehind(now time.Time) bool {
	if now.Sub(p.since) < slowAfter {
		return false
	}
	return p.late > 1 || !p.asked.IsZero() && now.Sub(p.asked) >= slowAfter && p.heard.Sub(p.asked) >= slowAfter/2
}

// takeOut makes a node slow, and begins its pause.
func (p *Peer) takeOut(now time.Time) {
	pause := pauseFirst
	if p.pause > 0 && now.Sub(p.until) < relapseTimes*p.pause {
		pause = min(2*p.pause, pauseMost)
	}
	p.good, p.since, p.pause, p.until = 0, time.Time{}, pause, now.Add(pause)
	p.slow.Store(true)
}

// Told records that another node has called this one slow.
func (j *Judge) Told(now time.Time) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.told = now
}

// SelfSlow reports that this node is slow, and should give its groups away.
func (j *Judge) SelfSlow() bool { return j.self.Load() }
