package replica

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/numbering"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// takeover is a primary's way from its grant to its service (R2, R7, R19):
//
//  1. every member of the in-sync set is told the new term, and says where it stands. One that does
//     not answer is shrunk out, and that begins it again;
//  2. if another has more than we do, it gets the group: the longest prefix wins, and nobody's entry
//     is rolled back;
//  3. members that lack entries get them: from our tail, or object by object if that does not reach
//     back (after a restart);
//  4. an entry of our own term commits everything before it; then we serve.
type takeover struct {
	began     time.Time
	positions map[*member]*wire.Position
	asked     map[*member]*wire.Conn // on which connection
	failed    map[state.Member]bool  // its disk has failed: it said so
	ahead     map[*member]bool       // it has answered with flagAhead
	repairing bool                   // a member is being made equal, object by object
	equal     bool                   // all are; our own entry is on its way
	recovered uint64                 // last number that survived a resume (R17)
	mark      uint64                 // our own entry's number; 0: not numbered yet
	slow      bool                   // said so in the log
	askedLost time.Time              // when members were asked last that had lost their copies
	shown     time.Time              // when older copies were last shown our history

	// See incomplete.go.
	loading, loaded bool
	incomplete      map[*member]bool
	driveless       map[state.Member]bool // by its last answer
}

// slowTakeover is when a takeover that still waits says what for.
const slowTakeover = 3 * time.Second

// handPause is how long a new primary keeps a group before it hands it to the preferred one. That
// one may have given the group up because it is leaving.
const handPause = 2 * time.Second

func newTakeover() *takeover {
	return &takeover{began: time.Now(), positions: map[*member]*wire.Position{}, asked: map[*member]*wire.Conn{}, failed: map[state.Member]bool{},
		ahead: map[*member]bool{}, incomplete: map[*member]bool{}, driveless: map[state.Member]bool{}}
}

// tick asks members again that could not be asked, and says when it takes long.
func (t *takeover) tick(l *leading, now time.Time, b *wire.Batch) {
	if t == nil {
		return
	}
	// The report that no member has a copy has overtaken us. Only a takeover that is not past
	// making members equal asks them again, or ends the report.
	if t.equal && l.agree.Lost() && l.change == nil {
		l.stepDown(b)
		l.lead(b)
		return
	}
	if t.equal { // until then step does it
		l.dropEnded()
	}
	t.askLost(l, now)
	t.showHistory(l, now, b)
	t.ask(l, b)
	for _, m := range l.members {
		l.pump(m, b)
		if t.equal {
			l.watch(m, now)
		}
	}
	t.step(l, b)
	l.advance(b)
	l.wantSet()
	if !t.slow && now.Sub(t.began) > slowTakeover {
		t.slow = true
		l.e.log.sparsely("placement groups are waiting for their replicas", waitsFor(t, l), l.id, fmt.Errorf("%d of %d answered for term %d", len(t.positions), len(l.members), l.term))
	}
}

// waitsFor names a member that has not answered.
func waitsFor(t *takeover, l *leading) state.NodeID {
	for _, m := range l.members {
		if t.positions[m] == nil {
			return m.Node
		}
	}
	return state.NoNode
}

// ask sends our term to everybody who has not answered on its present connection.
func (t *takeover) ask(l *leading, b *wire.Batch) {
	for _, m := range l.members {
		conn := m.peer().current()
		if conn == nil {
			m.peer().ensure()
			continue
		}
		if m.live || t.asked[m] == conn {
			continue
		}
		delete(t.positions, m) // said on an older connection
		t.asked[m] = conn
		h := wire.Header{Kind: wire.KindActivate, Group: uint32(l.id), Term: l.term, From: l.e.self().Inc, To: m.Inc}
		m.peer().call(&h, nil, nil, nil, replicaSilenceMax, func(a *wire.Frame, b *wire.Batch) { t.answered(l, m, a, b) }, b)
	}
}

// answered takes a member's position.
func (t *takeover) answered(l *leading, m *member, a *wire.Frame, b *wire.Batch) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.takeover != t {
		return
	}
	var pos wire.Position
	switch {
	case a == nil, a.Status == wire.StatusBehind, a.Status == wire.StatusBusy:
		// its map is older than ours; tick asks again
		delete(t.asked, m)
	case a.Status == wire.StatusOldTerm:
		l.fence = max(l.fence, a.Term)
		l.stepDown(b)
	case a.Status != wire.StatusOK || pos.Parse(a.Meta) != nil:
		l.e.log.sparsely("replicas did not report their positions", m.Node, l.id, errors.New(a.Status.String()))
		l.suspect(m)
		// it may say more the next time
		if t.failed[m.Member] = a.Status == wire.StatusFailed; !t.failed[m.Member] {
			delete(t.asked, m)
		} else {
			t.driveless[m.Member] = true
		}
		t.step(l, b)
	default:
		m.room = m.peer().takeCredit(pos.Credit)
		m.trust()
		t.positions[m] = &pos
		t.incomplete[m], t.ahead[m] = a.Flags&flagIncomplete != 0, a.Flags&flagAhead != 0
		t.driveless[m.Member] = pos.Lost && pos.Last.LSN == 0
		delete(t.failed, m.Member)
		t.step(l, b)
	}
}

// skipFailedDisks goes on without members whose disks have failed, if the set would be too small to
// take them out (R10). Like members that have ended they take nothing any more, and nobody was told
// of what they had beyond us. They stay named, so writes wait for others. mu is held.
func (t *takeover) skipFailedDisks(l *leading) {
	if len(l.agree.InSync) > max(l.minCopies(), 1) || l.change != nil {
		return
	}
	l.members = slices.DeleteFunc(slices.Clone(l.members), func(m *member) bool {
		if t.failed[m.Member] {
			m.drop()
			l.namesGone = true
		}
		return t.failed[m.Member]
	})
}

// listenTime is how long a primary whose drive has failed waits for a member with a working one.
const listenTime = 500 * time.Millisecond

// listens reports whether the takeover has just begun, and no member has told its position yet. If
// all drives have failed, the members would otherwise pass the group around without end.
func (t *takeover) listens() bool {
	return t != nil && len(t.positions) == 0 && time.Since(t.began) < listenTime
}

// step goes as far as can be gone now. mu is held.
func (t *takeover) step(l *leading, b *wire.Batch) {
	if t == nil || t.equal || l.handTo != state.NoNode || t.repairing || l.disputed() {
		if t != nil && t.equal && t.mark == 0 {
			t.sign(l, b)
		}
		return
	}
	l.dropEnded()
	t.skipFailedDisks(l)
	if l.local.store.Err() != nil { // it remembers entries that its drive may have lost (D3)
		return
	}
	t.loadUnflushed(l)
	for _, m := range l.members {
		if t.positions[m] == nil {
			return
		}
	}
	if l.local.state == ending { // a resync of us is just ending: then we know where we are
		return
	}
	last := l.local.data.Last()
	// a resync of us ended early, or just now: we are where our entries are, not where its stream
	// began
	l.log.endAt(last.LSN)
	if to := t.longer(l); to != state.NoNode {
		l.handTo = to
		l.wantSet()
		return
	}
	// whatever there is of the group, others have it: they are waited for (invariant 3)
	if t.giveLost(l) {
		return
	}
	if !l.knowsCopy() { // an absent member may have the objects that we lack (R39)
		return
	}
	// A member with a better copy could not be given the group: it may have answered before it is
	// in service. It goes first, or leaves the set.
	ours := l.candidate()
	if slices.ContainsFunc(l.members, func(m *member) bool { return !m.live && t.candidate(m).beats(ours) }) {
		return
	}
	terms := l.where().Terms
	for _, m := range l.members {
		if m.live {
			continue
		}
		pos := t.positions[m]
		// it has to be given everything: that need not hold the group up
		if pos.Lost && len(l.agree.InSync) > max(l.minCopies(), 1) {
			l.suspect(m)
			return
		}
		same := !pos.Syncing && !pos.Lost && !l.local.data.Syncing() && pos.Last.LSN <= l.log.last && (pos.Last.LSN == 0 || numbering.TermAt(terms, pos.Last.LSN) == pos.Last.Term) &&
			!t.ahead[m] && !l.local.data.AheadOfLog()
		if same && pos.Last.LSN+1 >= l.log.first() {
			m.sendBehind(pos.Last.LSN, m.peer().current())
			l.pump(m, b)
			continue
		}
		t.repairing = true // one at a time: the others stay whole prefixes, should we die over it
		l.e.resyncer.repair(l, m, pos)
		return
	}
	if l.local.data.Syncing() {
		t.makeWhole(l)
		return
	}
	t.equal = true
	// A skipped member may take over without another resume, and we do not know what it has. Then
	// nothing counts as recovered (R17).
	if !slices.ContainsFunc(l.agree.InSync, l.isSkipped) {
		t.recovered = last.LSN
	}
	t.sign(l, b)
}

// makeWhole takes the mark of a resync off our own copy. Another primary was making us equal, as a
// member of the set, and died meanwhile. Each object is as it was at our last number or at that
// primary's. What it had beyond us was never flushed, so any part of that may stay. All members are
// equal to our copy by now. If another node takes the group over meanwhile, it finds the mark still
// there, or gone. mu is held.
func (t *takeover) makeWhole(l *leading) {
	l.group.makeWhole(l.local.data.Last(), func(err error, b *wire.Batch) {
		if err == nil {
			l.takeover.step(l, b)
		}
	})
}

// candidate is a copy that might lead.
type candidate struct {
	state      copyState
	incomplete bool // it has lost objects
	last       wire.Number
}

func (l *leading) candidate() candidate {
	return candidate{l.local.state, l.local.data.Damaged(), wire.Number(l.local.data.Last())}
}

func (t *takeover) candidate(m *member) candidate {
	return candidate{stateOf(t.positions[m]), t.incomplete[m], t.positions[m].Last}
}

// beats reports whether a copy goes before another. A mixture has no number to compare. One that
// has all its objects goes first: the other would end the resume in order to fetch them, and then
// nothing would wait for a member that crashes with the only copy of an object (R39).
func (c candidate) beats(other candidate) bool {
	switch {
	case c.state != other.state:
		return c.state < other.state
	case c.state == whole:
		return numbering.Newer(c.last, other.last)
	}
	return c.state == mixture && !c.incomplete && other.incomplete
}

// longer names the member with the best copy, if that is better than ours.
func (t *takeover) longer(l *leading) state.NodeID {
	best, to := l.candidate(), state.NoNode
	for _, m := range l.members {
		if c := t.candidate(m); c.beats(best) && !m.suspected() && l.e.agreed().InService(m.Member) {
			best, to = c, m.Node
		}
	}
	return to
}

// repaired continues after a member was made equal (or could not be).
func (t *takeover) repaired(l *leading, m *member, err error, b *wire.Batch) {
	if l.takeover != t {
		return
	}
	t.repairing = false
	if err != nil {
		l.e.log.sparsely("cannot reconcile replicas; retrying", m.Node, l.id, err)
		delete(t.positions, m)
		delete(t.asked, m)
		m.live = false
		return // tick asks it again
	}
	t.positions[m] = &wire.Position{Last: wire.Number(l.local.data.Last())}
	t.step(l, b)
}

// sign numbers an entry of our own term: when it is committed, so is everything before it. mu is
// held.
func (t *takeover) sign(l *leading, b *wire.Batch) {
	// clients must know first what they have to send again
	if l.agree.RecoveredAt < l.agree.Resumes {
		l.e.proposer.add(l)
		return
	}
	en := getEntry()
	en.Kind = objstore.KindNoop
	if !l.number(en, nil, b) {
		l.e.log.sparsely("cannot take over placement groups", l.node(), l.id, fmt.Errorf("at %d, the store at %v: %v", l.log.last, l.local.data.Last(), l.local.store.Err()))
		return
	}
	l.endAgeUnit(b)
	t.mark = l.log.last
}

// committed is told that the commit point moved. mu is held.
func (t *takeover) committed(l *leading, b *wire.Batch) {
	if t.mark == 0 || l.log.commit < t.mark {
		return
	}
	l.takeover = nil
	l.local.found()
	l.e.Stats.Takeovers.Add(1)
	l.rerun(b)
	l.e.resyncer.poke()
}
