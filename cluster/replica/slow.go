package replica

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// A replica behind a slow link holds up every write of its groups. It leaves their sets, as far as
// enough copies stay, and returns when it keeps up.
//
// Everybody is slow in a busy cluster, so slowness is a comparison. Nodes that exchange data ask
// each other for signs of life, on the lane that carries the most, and so behind the data that
// waits there. A node whose signs take long, while those of most others come in time, is a suspect.
// The data may be our own, and its link as good as any. So it is slow only if it is also outpaced
// (judge.go):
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
	slowTicks     = 5           // of tickInterval between two looks
	signBytes     = 64 << 10    // of a sign of life
	signPause     = time.Second // between two signs
	signShare     = 20          // signs take this part of the time at most
	signPauseMost = 5 * time.Second
	signsMax      = 4                      // that are asked for at one look
	signFresh     = 12 * time.Second       // for how long a sign, or another node's word, counts
	slowMin       = 250 * time.Millisecond // a sign that takes less is in time
	// a slow node's signs take so much longer than those of most others
	slowTimes  = 5
	slowAlone  = 2 * time.Second  // or so long, if there are no others
	slowAfter  = time.Second      // for so long
	goodSigns  = 3                // in time, in a row, and a slow node returns
	pauseFirst = 10 * time.Second // how long it stays out at least
	pauseMost  = 10 * time.Minute

	slowCopies = 2 // how many copies stay in sync, at least, when a slow one leaves
)

var sign = make([]byte, signBytes)

// slowness is what an Engine knows of slow nodes.
type slowness struct {
	busy atomic.Bool // data was exchanged since the last look
	self atomic.Bool // this node is slow

	mu    sync.Mutex // guards what follows, and the signs of each peer
	told  time.Time  // when another node last said that this one is slow
	ceded time.Time  // when this one last gave way as the cluster's leader
	trial trial

	link linkMeter
}

// exchange notes that data is exchanged.
func (s *slowness) exchange() {
	if !s.busy.Load() {
		s.busy.Store(true)
	}
}

// signs is what a node knows of another one's speed.
type signs struct {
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
	cleared time.Time // until then it is no suspect, because its link was found to be only full
	resting bool      // its last sign had flagResting

	detour bool // the node is reached through another one
}

// lateFrom is the time from which a sign is late.
func (s *signs) lateFrom() time.Duration {
	if s.detour {
		return slowAlone
	}
	return slowMin
}

// delay is what a sign takes now; 0: not known.
func (s *signs) delay(now time.Time) (d time.Duration) {
	if now.Sub(s.came) < signFresh {
		d = s.took
	}
	if !s.asked.IsZero() {
		d = max(d, now.Sub(s.asked))
	}
	return d
}

// rivals returns the nodes with which this one is compared, and the time from which a sign is late
// in that comparison.
func (s *signs) rivals(peers []*peer, now time.Time) (list []*peer, lateFrom time.Duration) {
	var alike, unlike []*peer
	for _, o := range peers {
		switch {
		case &o.signs == s || o.signs.delay(now) == 0:
		case o.signs.detour == s.detour:
			alike = append(alike, o)
		default:
			unlike = append(unlike, o)
		}
	}
	if len(alike) == 0 {
		return unlike, slowAlone
	}
	return alike, s.lateFrom()
}

// farBehind says that a node's signs take much longer than those of most others, which are in time.
func (s *signs) farBehind(peers []*peer, now time.Time) bool {
	d, faster := s.delay(now), 0
	if len(peers) == 1 {
		return d >= slowAlone
	}
	rivals, lateFrom := s.rivals(peers, now)
	for _, o := range rivals {
		if x := o.signs.delay(now); x < lateFrom && x*slowTimes <= d {
			faster++
		}
	}
	return d >= lateFrom && 2*faster > len(rivals)
}

// slow says that a node which is far behind is slow, and was not just stopped for a moment. heard
// is when it said anything last.
func (s *signs) slow(now, heard time.Time) bool {
	if now.Sub(s.since) < slowAfter {
		return false
	}
	return s.late > 1 || !s.asked.IsZero() && now.Sub(s.asked) >= slowAfter && heard.Sub(s.asked) >= slowAfter/2
}

// judge looks at one node, and says whether it is slow now, or was and keeps up. mu is held.
func (p *peer) judge(peers []*peer, now time.Time) (slow, back bool) {
	s := &p.signs
	switch {
	case p.slow.Load():
		back = s.good >= goodSigns && now.After(s.until)
		if back {
			p.slow.Store(false)
		}
	case s.delay(now) < s.lateFrom(), !s.since.IsZero() && now.Sub(s.since) > signFresh:
		s.since = time.Time{}
	case now.Before(s.cleared), !s.farBehind(peers, now):
	case p.e.cfg.Pulse.Shortage(replicaSilenceMax) >= starvedShare:
		s.since = time.Time{}
	case s.since.IsZero():
		s.since, s.late = now, 0
	case s.slow(now, p.lastHeard()):
		outpaced, known := p.outpaced(peers, now)
		if !known {
			break
		}
		if slow = outpaced; !slow {
			s.since, s.cleared = time.Time{}, now.Add(signPause)
			break
		}
		pause := pauseFirst
		if s.pause > 0 && now.Sub(s.until) < 10*s.pause { // it returned just now
			pause = min(2*s.pause, pauseMost)
		}
		s.good, s.since, s.pause, s.until = 0, time.Time{}, pause, now.Add(pause)
		p.slow.Store(true)
	}
	return slow, back
}

// lookForSlow is the ticker's.
func (e *Engine) lookForSlow(all []*peer, now time.Time, b *wire.Batch) {
	busy := e.slow.busy.Swap(false)
	e.markDetours(all)
	var peers, ask, tell, slow, suspects []*peer
	var tried *peer
	e.slow.mu.Lock()
	late := 0
	m := e.agreed()
	for _, p := range all {
		if p.connected() || !p.signs.asked.IsZero() {
			peers = append(peers, p)
		} else if n := m.Node(p.node); p.slow.Load() && n != nil && n.Up {
			// no group has a connection to it made
			p.ensure()
		}
	}
	told := now.Sub(e.slow.told) < signFresh
	for _, p := range peers {
		s := &p.signs
		if s.delay(now) >= s.lateFrom() {
			late++
		}
		out, back := p.judge(peers, now)
		if out {
			slow = append(slow, p)
		}
		if !s.since.IsZero() {
			suspects, tried = append(suspects, p), cmp.Or(tried, p.beginTrial(peers, now))
		}
		if back {
			e.log.Info("a slow node has recovered", "node", p.node)
			e.resyncer.poke()
		}
		if p.slow.Load() && len(peers) > 1 && now.Sub(s.told) >= signPauseMost {
			s.told, tell = now, append(tell, p)
		}
		// until its pause ends, a slow node's link is left alone
		due := s.asked.IsZero() && now.After(s.next) && !now.Before(s.until)
		if due && (busy && len(ask) < signsMax || told || p.slow.Load() || !s.since.IsZero()) {
			ask = append(ask, p)
		}
	}
	self := told && (e.slow.self.Load() || 2*late > len(peers))
	cede := self && now.Sub(e.slow.ceded) > signFresh
	if cede {
		e.slow.ceded = now
	}
	e.slow.mu.Unlock()
	if self && !e.slow.self.Swap(self) {
		e.log.Warn("this node's network is much slower than that of the others; moving its primaries to them",
			"next", "check this node's network and load")
	}
	e.slow.self.Store(self)
	if cede && e.cfg.GiveWay != nil {
		e.wg.Go(e.cfg.GiveWay)
	}
	for _, p := range slow {
		e.log.Warn("a node is much slower than the others; removing it from in-sync sets that have enough other copies", "node", p.node,
			"next", "check that node's network and load")
		e.dropJoiners(p)
	}
	for _, p := range tell {
		p.tellSlow(b)
	}
	for _, p := range suspects {
		p.askForRate(b)
	}
	for _, p := range ask {
		p.askForSign(now, b)
	}
	if tried != nil {
		tried.runTrial(b)
	}
}

// markDetours notes which nodes are reached through others.
func (e *Engine) markDetours(all []*peer) {
	if e.cfg.Detours == nil {
		return
	}
	detours, m := e.cfg.Detours(), e.agreed()
	e.slow.mu.Lock()
	defer e.slow.mu.Unlock()
	for _, p := range all {
		n := m.Node(p.node)
		p.signs.detour = n != nil && slices.Contains(detours, n.Addr)
	}
}

// tellSlow tells a node that it is slow.
func (n *peerNode) tellSlow(b *wire.Batch) {
	for _, p := range n.lanes {
		if p.current() != nil {
			h := wire.Header{Kind: wire.KindPing, Flags: flagYouAreSlow}
			p.call(&h, nil, nil, nil, callLimit, func(*wire.Frame, *wire.Batch) {}, b)
		}
	}
}

// askForSign asks a node for a sign of life, unless one is under way.
func (p *peer) askForSign(now time.Time, b *wire.Batch) {
	p.e.slow.mu.Lock()
	s := &p.signs
	if !s.asked.IsZero() {
		p.e.slow.mu.Unlock()
		return
	}
	s.asked = now
	p.e.slow.mu.Unlock()
	done := func(a *wire.Frame, _ *wire.Batch) { p.gaveSign(now, a) }
	if !p.busiest().call(&wire.Header{Kind: wire.KindPing}, nil, sign, nil, callLimit, done, b) {
		p.gaveSign(now, nil)
	}
}

// gaveSign takes a sign of life; nil: the connection ended instead.
func (p *peer) gaveSign(asked time.Time, a *wire.Frame) {
	p.e.slow.mu.Lock()
	defer p.e.slow.mu.Unlock()
	s, now := &p.signs, time.Now()
	took, ok := now.Sub(asked), a != nil
	s.asked = time.Time{}
	if ok {
		if now.Sub(s.came) >= signFresh {
			p.e.resyncer.poke() // which may have waited for it
		}
		s.least = min(took, cmp.Or(s.least, took))
		s.took, s.came, s.resting = took, now, a.Flags&flagResting != 0
	}
	intime := ok && took < s.lateFrom()
	if s.good++; !intime {
		s.good = 0
	}
	switch {
	case s.since.IsZero() || p.slow.Load():
		s.next = now.Add(min(max(signPause, signShare*took), signPauseMost))
	case ok && !intime:
		s.late++
	}
}

// keepsUp says whether a node may be brought up to date: it holds clients up if it is slow, or if
// it keeps failing (R38). It is asked for a sign of life if it gave none lately.
func (p *peer) keepsUp() bool {
	if p.slow.Load() {
		return false
	}
	now := time.Now()
	p.e.slow.mu.Lock()
	s := &p.signs
	if p.restarted.Swap(false) || s.resting && now.Sub(s.came) >= signPause {
		s.came = time.Time{}
	}
	age := now.Sub(s.came)
	// a late one is compared first
	ok := age < signFresh && !s.resting && (s.took < s.lateFrom() || age > slowAfter && s.since.IsZero())
	p.e.slow.mu.Unlock()
	if !ok {
		p.e.slow.exchange()
		if age >= signFresh {
			var b wire.Batch
			p.askForSign(now, &b)
			b.End()
		}
	}
	return ok
}

// dropJoiners ends the resyncs of a slow node.
func (e *Engine) dropJoiners(p *peer) {
	e.eachMember(p, func(l *leading, m *member) {
		if !m.inSync() && !(l.change != nil && l.change.adds(m.Member)) && l.enough() {
			m.joiner.fail(fmt.Errorf("node %d is too slow", m.Node))
		}
	})
}

// giveAway makes ch give a group of this slow node to another member, and says whether there is
// one. If enough copies stay, this node leaves at once, and clients send what is under way to the
// other one. If not, it leaves when nothing is under way. mu is held.
func (l *leading) giveAway(ch *change, agreed *state.Map) bool {
	to := l.otherMember(agreed)
	if to == state.NoNode {
		return false
	}
	if len(l.agree.InSync) > max(l.minCopies(), slowCopies) {
		ch.Add, ch.Remove, ch.To = nil, []state.Member{l.e.self()}, to
	} else if l.handTo = to; len(l.log.tail) == 0 && len(ch.Add)+len(ch.Remove) == 0 {
		ch.To = to
	}
	return true
}

// enough says that the group has copies enough to do without those of slow nodes. Members that the
// set only names, because they may return (R10), are no copies. mu is held.
func (l *leading) enough() bool {
	copies := 1
	for _, m := range l.members {
		if m.membership == inSync {
			copies++
		}
	}
	return copies >= max(l.minCopies(), slowCopies) && !l.low()
}

// HasOnlySlowPartner reports whether some set would consist of slow nodes alone without this one.
func (e *Engine) HasOnlySlowPartner() bool {
	slow, self := e.Slow(), e.self()
	return len(slow) > 0 && slices.ContainsFunc(e.agreed().Groups, func(g *state.Group) bool {
		return len(g.InSync) > 1 && isMember(g.InSync, self) &&
			!slices.ContainsFunc(g.InSync, func(m state.Member) bool { return m != self && !slices.Contains(slow, m.Node) })
	})
}

// Slow are the nodes that this one keeps out of its sets since they are slow.
func (e *Engine) Slow() (list []state.NodeID) {
	for _, p := range e.peers.all() {
		if p.slow.Load() {
			list = append(list, p.node)
		}
	}
	return list
}
