package replica

import (
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/takeover"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
)

// A takeover skips a member that has no working disk, if the set cannot shrink (takeover.Skip).
// Its process goes on, and a missing disk may be mounted again. The map shows nothing of that.

// isSkipped says that a member of the set lives, and was not made equal to us. mu is held.
func (l *leading) isSkipped(m state.Member) bool {
	return m != l.e.self() && l.member(m) == nil && l.e.agreed().Intact(m)
}

// askSkipped begins the takeover again when a skipped member can say where it stands. mu is held.
func (l *leading) askSkipped(now time.Time, b *wire.Batch) {
	invariant.Held(&l.mu)
	if !l.namesGone || now.Sub(l.askedSkipped) < lostPause {
		return
	}
	l.askedSkipped = now
	for _, m := range l.agree.InSync {
		if !l.isSkipped(m) {
			continue
		}
		p := l.e.peer(m.Node)
		p.ensure()
		h := wire.Header{Kind: wire.KindActivate, Group: uint32(l.id), Term: l.term, From: l.e.self().Inc, To: m.Inc}
		p.call(&h, nil, nil, nil, replicaSilenceMax, func(a *wire.Frame, b *wire.Batch) {
			if a != nil && a.Status == wire.StatusOK {
				l.skippedAnswered(h.Term, b)
			}
		}, b)
	}
}

// skippedAnswered takes the position of a skipped member, which was asked under a term.
func (l *leading) skippedAnswered(term uint64, b *wire.Batch) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.serves() || l.term != term {
		return
	}
	joins := slices.ContainsFunc(l.members, func(m *member) bool { return !m.inSync() })
	s := &takeover.Situation{Phase: takeover.Serving, Returned: true, Changing: l.change != nil || joins}
	if takeover.Decide(s).Step == takeover.BeginAgain {
		l.beginAgain(b)
	}
}

// beginAgain begins another takeover under our grant. mu is held.
func (g *group) beginAgain(b *wire.Batch) {
	g.stepDown(b)
	g.lead(b)
	g.stir()
}

// askOwing finds out whether a member's drive has failed since it told its position. A member that
// has taken an entry and cannot write it says nothing, so we have to ask.
//
// A member that answers well is not silent, so watch does not replace its connection. What it still
// owes is therefore sent once more on this one. mu is held.
func (t *takingOver) askOwing(l *leading, m *member, now time.Time, b *wire.Batch) {
	invariant.Held(&l.mu)
	if !m.suspected() && (m.owing.IsZero() || now.Sub(m.owing) < suspectInterval) {
		return
	}
	l.askToSync(m, now, b, func(status wire.Status, b *wire.Batch) {
		switch {
		case !l.takesOver():
		case status == wire.StatusFailed:
			t.failed[m.Member] = true
			t.step(l, b)
		case status == wire.StatusOK:
			m.sent = m.acked
			l.pump(m, b)
		}
	})
}
