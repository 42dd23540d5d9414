package replica

import (
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
)

// A takeover skips a member that has no working disk, if the set cannot shrink (skipFailedDisks).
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
				l.leadAgain(h.Term, b)
			}
		}, b)
	}
}

// leadAgain begins another takeover under our grant, unless the set is about to change (R9).
func (l *leading) leadAgain(term uint64, b *wire.Batch) {
	l.mu.Lock()
	defer l.mu.Unlock()
	joins := slices.ContainsFunc(l.members, func(m *member) bool { return !m.inSync() })
	if l.serves() && l.term == term && l.change == nil && !joins {
		l.stepDown(b)
		l.lead(b)
		l.stir()
	}
}

// askOwing begins the takeover again if a member's drive has failed since it told its position. It
// would never acknowledge our entries, and only a takeover that asks for positions can skip it. A
// member that has taken an entry and cannot write it says nothing, so we have to ask.
//
// A member that answers well is not silent, so watch does not replace its connection. What it still
// owes is therefore sent once more on this one. mu is held.
func (l *leading) askOwing(m *member, now time.Time, b *wire.Batch) {
	invariant.Held(&l.mu)
	if !m.suspected() && (m.owing.IsZero() || now.Sub(m.owing) < suspectInterval) {
		return
	}
	l.askToSync(m, now, b, func(status wire.Status, b *wire.Batch) {
		switch {
		case !l.takesOver():
		case status == wire.StatusFailed:
			l.stepDown(b)
			l.lead(b)
			l.stir()
		case status == wire.StatusOK:
			m.sent = m.acked
			l.pump(m, b)
		}
	})
}
