package replica

import (
	"errors"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
)

// A member that cannot be reached, or does not take what it is sent, is suspected. Its primary
// wants it out of the in-sync set (R8), and numbers no change until that is decided.
//
// The member may have to stay, because the set would be too small without it (R10) or because raft
// refuses. No client's change could clear it then, since changes wait for the suspicion to end. So
// the primary asks the member itself, until it answers well or is out of the set.

// suspectInterval is how often a suspected member is asked on the same connection.
const suspectInterval = time.Second

// suspect wants m out of the set. mu is held.
func (l *leading) suspect(m *member) {
	invariant.Held(&l.mu)
	// R9: undecided, so it counts; if it joins, it is suspected again
	if l.change != nil && l.change.adds(m.Member) {
		return
	}
	if m.joiner != nil {
		m.joiner.fail(errors.New("the node does not answer"))
	}
	if m.membership == inSync {
		m.membership = suspected
		l.stir()
		l.wantSet()
	}
}

// stalled says that a suspected member is still in the set.
func (l *leading) stalled() bool {
	for _, m := range l.members {
		if m.suspected() {
			return true
		}
	}
	return false
}

// question is the last one that askToSync has sent to a member.
type question struct {
	conn *wire.Conn
	at   time.Time
}

// confirm asks a suspected member whether it works again. mu is held.
func (l *leading) confirm(m *member, now time.Time, b *wire.Batch) {
	invariant.Held(&l.mu)
	if !m.suspected() {
		return
	}
	l.askToSync(m, now, b, func(status wire.Status, b *wire.Batch) {
		if status == wire.StatusOK && l.serves() && m.suspected() {
			l.confirmed(m, b)
		}
	})
}

// askToSync asks a member to make the group durable, as for a flush. A member that does so can be
// reached, takes our term, and has a disk that works. answered is called with mu held, unless the
// member has left or the set is about to change (R9). mu is held.
func (l *leading) askToSync(m *member, now time.Time, b *wire.Batch, answered func(wire.Status, *wire.Batch)) {
	invariant.Held(&l.mu)
	conn := m.peer().current()
	if l.change != nil || conn == nil || m.question.conn == conn && now.Sub(m.question.at) < suspectInterval {
		return
	}
	m.question = question{conn, now}
	h := wire.Header{Kind: wire.KindSync, Group: uint32(l.id), Term: l.term, From: l.e.self().Inc, To: m.Inc}
	m.peer().call(&h, nil, nil, nil, syncSilenceMax, func(a *wire.Frame, b *wire.Batch) {
		if a == nil {
			return
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.change == nil && l.member(m.Member) == m {
			answered(a.Status, b)
		}
	}, b)
}

// confirmed takes a suspected member's good answer. If it owes entries they are sent once more, and
// its acknowledgement ends the suspicion. mu is held.
func (l *leading) confirmed(m *member, b *wire.Batch) {
	if m.acked < l.log.last {
		m.rewind()
		l.pump(m, b)
		return
	}
	m.trust()
	l.rerun(b)
}
