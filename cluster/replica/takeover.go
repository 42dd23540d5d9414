package replica

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/takeover"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// takingOver is a primary's way from its grant to its service (R19). It asks the members where they
// stand, and does what takeover.Decide says. A member that does not answer is taken out of the set,
// and that begins it again.
type takingOver struct {
	began     time.Time
	positions map[*member]*takeover.Copy
	asked     map[*member]*wire.Conn // on which connection
	failed    map[state.Member]bool  // its disk has failed: it said so
	repairing bool                   // a member is being made equal, object by object
	unequal   *member                // that has just failed for this one
	equal     bool                   // all are; our own entry is on its way
	recovered uint64                 // last number that survived a resume (R17)
	mark      uint64                 // our own entry's number; 0: not numbered yet
	slow      bool                   // said so in the log
	waits     takeover.Action        // the last one that the debug log has told
	askedLost time.Time              // when members were asked last that had lost their copies
	shown     time.Time              // when older copies were last shown our history

	// See incomplete.go.
	loading, loaded bool
	driveless       map[state.Member]bool // by its last answer
}

// slowTakeover is when a takeover that still waits says what for.
const slowTakeover = 3 * time.Second

// handPause is how long a new primary keeps a group before it hands it to the preferred one. That
// one may have given the group up because it is leaving.
const handPause = 2 * time.Second

// Flags of an answer to KindActivate.
const (
	flagIncomplete = 1 // takeover.Copy.Incomplete
	flagAhead      = 2 // takeover.Copy.Ahead
)

func newTakeover() *takingOver {
	return &takingOver{began: time.Now(), positions: map[*member]*takeover.Copy{}, asked: map[*member]*wire.Conn{},
		failed: map[state.Member]bool{}, driveless: map[state.Member]bool{}}
}

// tick asks members again that could not be asked, and says when it takes long.
func (t *takingOver) tick(l *leading, now time.Time, b *wire.Batch) {
	if t == nil {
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
			t.askOwing(l, m, now, b)
		}
	}
	t.step(l, b)
	if l.ended() {
		return
	}
	l.advance(b)
	l.wantSet()
	if !t.slow && now.Sub(t.began) > slowTakeover {
		t.slow = true
		l.e.log.sparsely("placement groups are waiting for their replicas", waitsFor(t, l), l.id, fmt.Errorf("%d of %d answered for term %d", len(t.positions), len(l.members), l.term))
	}
}

// waitsFor names a member that has not answered.
func waitsFor(t *takingOver, l *leading) state.NodeID {
	for _, m := range l.members {
		if t.positions[m] == nil {
			return m.Node
		}
	}
	return state.NoNode
}

// ask sends our term to everybody who has not answered on its present connection.
func (t *takingOver) ask(l *leading, b *wire.Batch) {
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
func (t *takingOver) answered(l *leading, m *member, a *wire.Frame, b *wire.Batch) {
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
		t.positions[m] = &takeover.Copy{Position: pos, Incomplete: a.Flags&flagIncomplete != 0, Ahead: a.Flags&flagAhead != 0}
		t.driveless[m.Member] = pos.Lost && pos.Last.LSN == 0
		delete(t.failed, m.Member)
		t.step(l, b)
	}
}

// listenTime is how long a primary without a copy waits for a first position, before it gives the
// group to a member that has not answered.
const listenTime = 500 * time.Millisecond

// step goes as far as can be gone now. It may end l. mu is held.
func (t *takingOver) step(l *leading, b *wire.Batch) {
	invariant.Held(&l.mu)
	if t == nil {
		return
	}
	if t.phase() == takeover.Choosing && l.handTo == state.NoNode && !l.disputed() {
		l.dropEnded()
		// A resync of us may have ended early, or just now. We are where our entries are, and not
		// where its stream began.
		if l.local.store.Err() == nil && l.local.state != ending {
			l.log.endAt(l.local.data.Last().LSN)
		}
	}
	for more := true; more; {
		d, others := t.decide(l)
		if d.Loads {
			t.loadUnflushed(l)
		}
		var m *member
		if d.Member != takeover.Nobody {
			m = l.member(others[d.Member])
		}
		more = t.do(l, d.Action, m, b)
	}
}

func (t *takingOver) phase() takeover.Phase {
	switch {
	case t.equal:
		return takeover.Signing
	case t.repairing:
		return takeover.Resyncing
	}
	return takeover.Choosing
}

// decide describes the situation to takeover.Decide, whose indexes are those of others. mu is held.
func (t *takingOver) decide(l *leading) (_ takeover.Decision, others []state.Member) {
	invariant.Held(&l.mu)
	agreed := l.e.agreed()
	s := &takeover.Situation{
		Phase:        t.phase(),
		OldestEntry:  l.log.first(),
		DriveFailed:  l.local.hasFailed(),
		Ending:       l.local.state == ending,
		Loaded:       t.loaded,
		Chosen:       l.handTo == l.node(),
		Listens:      len(t.positions) == 0 && time.Since(t.began) < listenTime,
		Changing:     l.change != nil,
		MinCopies:    l.minCopies(),
		Forced:       l.forced(),
		Disputed:     l.disputed(),
		ReportedLost: l.agree.Lost(),
		Resuming:     isResuming(l.agree),
		LacksMember:  resumesWithoutSome(agreed, l.agree),
	}
	if data := l.local.data; data != nil {
		s.Copy = takeover.Copy{Position: *positionOf(data), Incomplete: data.Damaged(), Ahead: data.AheadOfLog()}
	}
	s.Copy.Lost = l.local.state == lost
	others, s.Members = l.others(agreed)
	for i, who := range others {
		x := &s.Members[i]
		x.Chosen = l.handTo == who.Node
		if m := l.member(who); m != nil {
			x.Copy, x.Failed, x.Driveless = t.positions[m], t.failed[who], t.driveless[who]
			x.InService, x.Rank = agreed.InService(who), rankOf(agreed, l.agree, who.Node)
			x.Equal, x.ResyncFailed = m.live, m == t.unequal
		}
	}
	return takeover.Decide(s), others
}

// propose fills a change with the proposal, and reports whether there is one. mu is held.
func (t *takingOver) propose(l *leading, ch *change) bool {
	invariant.Held(&l.mu)
	d, others := t.decide(l)
	for _, i := range d.Remove {
		ch.Remove = append(ch.Remove, others[i])
	}
	switch d.To {
	case takeover.Nobody:
	case takeover.Self:
		ch.To = l.node()
	default:
		ch.To = others[d.To].Node
	}
	ch.NoCopy, ch.Awaited = d.NoCopy, l.e.agreed().ShutDown && !l.disputed()
	return !d.IsEmpty()
}

// do carries an action out, and reports whether the next one can follow at once. m is the member
// that it names, or nil. mu is held.
func (t *takingOver) do(l *leading, a takeover.Action, m *member, b *wire.Batch) (more bool) {
	invariant.Held(&l.mu)
	switch a.Step {
	case takeover.Wait:
		t.tellWait(l, a, m)
	case takeover.BeginAgain:
		l.beginAgain(b)
	case takeover.AskAgain: // by tick
		delete(t.positions, m)
		delete(t.asked, m)
		m.live, t.unequal = false, nil
	case takeover.Skip:
		m.drop()
		l.members = slices.DeleteFunc(slices.Clone(l.members), func(x *member) bool { return x == m })
		l.namesGone = true
		return true
	case takeover.HandOver:
		l.handTo = m.Node
		l.wantSet()
	case takeover.NewTerm:
		l.handTo = l.node()
		l.wantSet()
	case takeover.ReportLost:
		l.wantSet()
	case takeover.ContinueEmpty:
		l.e.log.summed(slog.LevelWarn, "placement groups continue with what is left, or empty, after `cluster recover force`")
		l.local.found()
		return true
	case takeover.TakeOut:
		l.suspect(m)
	case takeover.SendEntries:
		m.sendBehind(t.positions[m].Last.LSN, m.peer().current())
		l.pump(m, b)
		return true
	case takeover.MakeEqual:
		if invariant.On {
			l.checkSource(&t.positions[m].Position)
		}
		t.repairing = true
		l.e.resyncer.repair(l, m, &t.positions[m].Position)
	case takeover.MakeWhole: // the next primary finds the mark still there, or gone
		l.makeWhole(l.local.data.Last(), func(err error, b *wire.Batch) {
			if err == nil {
				l.takeover.step(l, b)
			}
		})
	case takeover.Sign:
		t.equal, t.recovered = true, a.Recovered
		return true
	case takeover.Commit:
		if t.mark == 0 {
			t.sign(l, b)
		}
	}
	return false
}

// tellWait logs each new reason once. m is the member that it names, or nil. mu is held.
func (t *takingOver) tellWait(l *leading, a takeover.Action, m *member) {
	invariant.Held(&l.mu)
	if a == t.waits || !l.e.log.Enabled(l.e.ctx, slog.LevelDebug) {
		return
	}
	t.waits = a
	args := []any{"group", l.id, "term", l.term, "for", a.Why}
	if m != nil {
		args = append(args, "member", m.Node)
	}
	l.e.log.Debug("a takeover waits", args...)
}

// repaired continues after a member was made equal (or could not be).
func (t *takingOver) repaired(l *leading, m *member, err error, b *wire.Batch) {
	if l.takeover != t {
		return
	}
	t.repairing = false
	if err != nil {
		l.e.log.sparsely("cannot reconcile replicas; retrying", m.Node, l.id, err)
		t.unequal = m
	} else {
		t.positions[m] = &takeover.Copy{Position: wire.Position{Last: wire.Number(l.local.data.Last())}}
	}
	t.step(l, b)
}

// sign numbers an entry of our own term: when it is committed, so is everything before it. mu is
// held.
func (t *takingOver) sign(l *leading, b *wire.Batch) {
	invariant.Held(&l.mu)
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
func (t *takingOver) committed(l *leading, b *wire.Batch) {
	invariant.Held(&l.mu)
	if t.mark == 0 || l.log.commit < t.mark {
		return
	}
	l.takeover = nil
	l.local.found()
	l.unguarded = l.knowsNoFlush()
	l.e.Stats.Takeovers.Add(1)
	l.rerun(b)
	l.e.resyncer.poke()
}
