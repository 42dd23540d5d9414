package wire

import (
	"slices"
	"time"
)

// A route is the paths to one node, in the order of preference. Connections take the first that is
// up. This file decides the states of paths from the times of pings, and does no I/O.
//
//	       a ping is late while another path answers
//	up ─────────────────────────────────────────────────▶ down
//	 ▲                                                    │  ▲
//	 │ the hold has passed, or no other path is up        ▼  │ a ping is late again
//	 └──────────────────────────────────────────────── recovering
//	                                                (it has answered)
//
// A node whose process stalls answers on no path, so all its paths keep their states.

// PathState is the state of a path.
type PathState string

// The states of a path.
const (
	PathUp         PathState = "up"
	PathDown       PathState = "down"
	PathRecovering PathState = "recovering"
)

const (
	// A ping is late after patienceMin. Long round trips of the recent past extend that, so that a
	// full queue is not taken for a cut. At patienceMax a lease still outlasts the switch.
	patienceMin = 250 * time.Millisecond
	patienceMax = time.Second
	// slowestHalfLife is how quickly a long round trip is forgotten.
	slowestHalfLife = 20 * time.Second

	// The node must have answered on another path for witnessMin, and at most witnessFresh ago.
	// After a stall, its answers on different paths are not that far apart.
	witnessMin   = 75 * time.Millisecond
	witnessFresh = 125 * time.Millisecond

	// A path that failed must answer for holdMin before it is used again. The hold doubles if the
	// path fails again within holdMax.
	holdMin = 30 * time.Second
	holdMax = 10 * time.Minute
	// A detour is slow and burdens another node, so it is left after this part of the hold.
	detourHoldShare = 8
	// resyncWaitMax is how long connections stay on a working path for the sake of resyncs, which
	// would have to start again.
	resyncWaitMax = 10 * time.Minute
)

// path is one way to a node.
type path struct {
	from, to string // this node's IP address ("": that of its main address), and host:port
	fallback bool   // to is the node's main address, and not one of its peer addresses
	detour   bool   // to is the main address of a third node, through which the path leads

	state PathState
	since time.Time     // when it got its state
	hold  time.Duration // how long it has to recover
	// proven says that it has answered since the node was last unreachable. Only then is its
	// failure held against it: the paths to a node that starts come up in any order.
	proven bool

	asked    time.Time // when the oldest unanswered ping or dial began; zero: there is none
	answered time.Time // when the last answer came
	carried  time.Time // when data was last seen to get through, while a ping was unanswered

	usual     time.Duration // the round trip without queues
	slowest   time.Duration // the longest recent round trip,
	slowestAt time.Time     // and when it ended

	probe
}

// route is the paths to one node.
type route struct {
	PathNode
	paths []*path

	watched bool      // its paths are probed
	doubted time.Time // see Paths.Doubt

	heard      time.Time     // the last answer on any path
	heardSince time.Time     // the first of the answers that followed each other without a gap
	pace       time.Duration // how much later the next answer comes, if the last one took a detour

	via      string    // the node through which a detour has worked lately; "": none
	turn     int       // see candidates
	searched time.Time // when the probes last looked for a detour
	vain     time.Time // when a dial last found none
	refused  time.Time // since when the main address refuses connections
}

// paired reports whether a peer address of the node is in reach.
func (r *route) paired() bool { return !r.paths[0].fallback }

func (r *route) alwaysWatched() bool { return r.paired() || r.Apart && r.Up }

// current is the path that new connections take. One is always up.
func (r *route) current() *path {
	return r.paths[slices.IndexFunc(r.paths, func(p *path) bool { return p.state == PathUp })]
}

// roundTrip is the longest recent round trip.
func (p *path) roundTrip(now time.Time) time.Duration {
	return p.slowest >> min(now.Sub(p.slowestAt)/slowestHalfLife, 62)
}

// waited is how long the oldest unanswered ping has been under way.
func (p *path) waited(now time.Time) time.Duration {
	if p.asked.IsZero() {
		return 0
	}
	return now.Sub(p.asked)
}

// ask notes that an answer is expected.
func (p *path) ask(now time.Time) {
	if p.asked.IsZero() {
		p.asked = now
	}
}

// answer notes that a ping which was sent at that time has been answered.
func (r *route) answer(p *path, sent, now time.Time) {
	// A delay that all paths shared was the process's, and says nothing about this path.
	took := now.Sub(sent)
	if (took < patienceMin || r.witnessed(p, now) >= witnessMin) && took > p.roundTrip(now) {
		p.slowest, p.slowestAt = took, now
	}
	if p.answered.IsZero() {
		p.usual = patienceMax / 2
	}
	p.usual = min(took, p.usual+time.Millisecond)
	if now.Sub(r.heard) > patienceMin+r.pace {
		r.heardSince = now
	}
	if r.pace = 0; p.detour {
		r.pace = p.usual
	}
	r.heard, p.answered, p.asked, p.proven = now, now, time.Time{}, true
	if p.state == PathDown {
		p.state, p.since = PathRecovering, now
	}
}

// witnessed is how long the node has been answering on other paths while p owed an answer.
func (r *route) witnessed(p *path, now time.Time) time.Duration {
	if p.asked.IsZero() || now.Sub(r.heard) > witnessFresh+r.pace {
		return 0
	}
	return min(r.heard.Sub(p.asked), r.heard.Sub(r.heardSince))
}

// late reports whether a path has failed.
func (r *route) late(p *path, now time.Time) bool {
	switch waited, witnessed := p.waited(now), r.witnessed(p, now); {
	case !p.proven:
		return witnessed >= patienceMax
	case witnessed < witnessMin:
		return false
	case waited >= patienceMax:
		return true
	default:
		return min(waited, now.Sub(p.carried)) >= patienceMin+2*p.roundTrip(now)
	}
}

// unreachable notes that no path has a connection to the node.
func (r *route) unreachable() {
	for _, p := range r.paths {
		p.proven = false
	}
}

// judge changes the states of the paths, and returns those that have just failed.
func (r *route) judge(now time.Time, resyncing bool) (failed []*path) {
	detoured := r.current().detour
	for _, p := range r.paths {
		switch {
		case p.state != PathDown && r.late(p, now):
			p.fail(now)
			failed = append(failed, p)
		case p.state == PathRecovering && detoured && p.answered.Sub(p.since) >= p.hold/detourHoldShare:
			p.state, p.since = PathUp, now
		case p.state == PathRecovering && p.answered.Sub(p.since) >= p.hold:
			preferred := slices.Index(r.paths, p) < slices.IndexFunc(r.paths, func(o *path) bool { return o.state == PathUp })
			if !preferred || !resyncing || p.hold == 0 || now.Sub(p.since) >= p.hold+resyncWaitMax {
				p.state, p.since = PathUp, now
			}
		}
	}
	r.ensureUp(now)
	return failed
}

func (p *path) fail(now time.Time) {
	switch {
	case !p.proven || p.state == PathRecovering && p.hold > 0:
	case now.Sub(p.since) < holdMax:
		p.hold = min(max(2*p.hold, holdMin), holdMax)
	default:
		p.hold = holdMin
	}
	p.state, p.since = PathDown, now
}

// ensureUp takes the path that has answered last into use, if no path is up.
func (r *route) ensureUp(now time.Time) {
	if !slices.ContainsFunc(r.paths, func(p *path) bool { return p.state == PathUp }) {
		p := slices.MaxFunc(r.paths, func(a, b *path) int { return a.answered.Compare(b.answered) })
		p.state, p.since = PathUp, now
	}
}
