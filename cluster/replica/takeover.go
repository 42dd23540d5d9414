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
			l.askOwing(m, now, b)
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

// skipFailedDisks goes on without members whose disks have failed, if the set would be too small to
// take them out (R10). Like members that have ended they take nothing any more, and nobody was told
// of what they had beyond us. They stay named, so writes wait for others. mu is held.
func (t *takingOver) skipFailedDisks(l *leading) {
	invariant.Held(&l.mu)
	if len(l.agree.InSync) > max(l.minCopies(), 1) || l.change != nil {
		return
	}
	if l.resumesWithoutDrive() && !l.knowsCopy() { // that drive may have the only complete copy (R39)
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
func (t *takingOver) listens() bool {
	return t != nil && len(t.positions) == 0 && time.Since(t.began) < listenTime
}

// step goes as far as can be gone now. mu is held.
func (t *takingOver) step(l *leading, b *wire.Batch) {
	invariant.Held(&l.mu)
	if t == nil || t.equal || l.handTo != state.NoNode || t.repairing || l.disputed() {
		if t != nil && t.equal && t.mark == 0 {
			t.sign(l, b)
		}
		return
	}
	l.dropEnded()
	t.skipFailedDisks(l)
	if l.local.store.Err() == nil {
		t.loadUnflushed(l)
		// A resync of us may have ended early, or just now. We are where our entries are, and not
		// where its stream began.
		if l.local.state != ending {
			l.log.endAt(l.local.data.Last().LSN)
		}
	}
	for t.do(l, takeover.Decide(t.situation(l)), b) {
	}
}

// situation has the members in the order of l.members. mu is held.
func (t *takingOver) situation(l *leading) *takeover.Situation {
	invariant.Held(&l.mu)
	agreed := l.e.agreed()
	s := &takeover.Situation{
		OldestEntry:  l.log.first(),
		DriveFailed:  l.local.store == nil || l.local.store.Err() != nil,
		Ending:       l.local.state == ending,
		Loaded:       t.loaded,
		MayShrink:    len(l.agree.InSync) > max(l.minCopies(), 1),
		Forced:       l.forced(),
		ReportedLost: l.agree.Lost(),
		LacksMember:  !t.equal && (resumesWithoutSome(agreed, l.agree) || l.needsSilent(agreed)),
		LacksDrive:   l.resumesWithoutDrive(),
		Skips:        slices.ContainsFunc(l.agree.InSync, l.isSkipped),
	}
	if data := l.local.data; data != nil {
		s.Copy = takeover.Copy{Position: *positionOf(data), Incomplete: data.Damaged(), Ahead: data.AheadOfLog()}
	}
	s.Copy.Lost = l.local.state == lost
	for _, m := range l.members {
		s.Members = append(s.Members, takeover.Member{Copy: t.positions[m], InService: agreed.InService(m.Member), Suspected: m.suspected(), Equal: m.live})
	}
	return s
}

// do carries an action out, and reports whether the next one can follow at once. mu is held.
func (t *takingOver) do(l *leading, a takeover.Action, b *wire.Batch) (more bool) {
	invariant.Held(&l.mu)
	var m *member
	if a.Member != takeover.Nobody {
		m = l.members[a.Member]
	}
	switch a.Step {
	case takeover.Wait:
		t.tellWait(l, a, m)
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
		t.sign(l, b)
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
		delete(t.positions, m)
		delete(t.asked, m)
		m.live = false
		// It stays in the set even if its drive is full: it may have the only good copy of an
		// object whose damage we have not met yet.
		return // tick asks it again
	}
	t.positions[m] = &takeover.Copy{Position: wire.Position{Last: wire.Number(l.local.data.Last())}}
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
