package replica

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
)

// stream is the log on its way to a member.
type stream struct {
	live  bool       // its position is known: entries are sent to it
	conn  *wire.Conn // it runs on this connection
	sent  uint64     // the last entry queued to conn
	acked uint64
	owing time.Time // since when it has not acknowledged what was sent; zero: owes nothing

	resends   int  // early ones since it last acknowledged something (resendSoon)
	resending bool // one is due
	dropped   bool // it has refused entries up to sent, which wait for a resend (asksFirst)
}

// rewind has the entries that the member has not acknowledged sent again, at the latest by tick.
func (s *stream) rewind() { s.sent, s.dropped = s.acked, false }

// sendBehind has entries behind lsn, which the member has, sent on a connection.
func (s *stream) sendBehind(lsn uint64, conn *wire.Conn) {
	s.live, s.acked, s.sent, s.conn = true, lsn, lsn, conn
}

// receivers is how many replicas entries go to now, those that are being brought up to date among
// them. mu is held.
func (l *leading) receivers() (n int) {
	for _, m := range l.members {
		if m.live && m.peer().current() != nil {
			n++
		}
	}
	return n
}

// pump sends m what it has not been sent. mu of the group is held.
func (l *leading) pump(m *member, b *wire.Batch) {
	invariant.Held(&l.mu)
	conn := m.peer().current()
	if conn == nil {
		m.peer().ensure()
		return
	}
	if !m.live {
		return
	}
	if conn != m.conn {
		if m.conn != nil && m.joiner != nil && !(l.change != nil && l.change.adds(m.Member)) {
			m.joiner.fail(fmt.Errorf("connection to node %d was lost", m.Node))
			return
		}
		m.conn, m.sent = conn, m.acked
	}
	if m.sent >= l.log.last {
		return
	}
	if l.log.first() > m.sent+1 {
		if m.joiner != nil {
			m.joiner.fail(fmt.Errorf("node %d is behind the oldest retained entry", m.Node))
		} else {
			l.suspect(m)
		}
		return
	}
	for _, en := range l.log.from(m.sent + 1) {
		l.send(m, en, b)
	}
	m.sent = l.log.last
	b.Flush(conn)
}

// flagHole marks, in KindAppend, an empty entry in place of one whose object is still to be copied:
// only a replica that is being resynced may take it.
const flagHole = 1

// send queues one entry to m, unchanged (R3); a replica that still waits for a copy of the object
// gets an empty entry of the same number.
func (l *leading) send(m *member, en *entry, b *wire.Batch) {
	h := wire.Header{Kind: wire.KindAppend, Group: uint32(l.id), Term: l.term, From: l.e.self().Inc, To: m.Inc}
	ap := wire.Append{Commit: l.log.commit, Once: en.change, Part: en.part, Basis: en.basis}
	if h.Flags = ap.Flags(); en.Soon {
		h.Flags |= wire.FlagSoon
	}
	meta := ap.Append(l.scratch[:0])
	if m.joiner != nil && m.joiner.lacks(en) {
		hole := entry{}
		hole.Number = en.Number
		h.Flags |= flagHole
		meta = hole.AppendHead(meta)
		m.conn.Send(&h, meta, nil, nil)
	} else {
		meta = en.AppendHead(meta)
		m.peer().carried.Add(int64(len(en.Data)))
		m.conn.Send(&h, meta, en.Data, en.owner)
	}
	l.scratch = meta
}

// acked notes what a replica has, and commits what that allows.
func (g *group) acked(p *peer, inc uint64, pos wire.GroupPos, room *peerDrive, b *wire.Batch) {
	g.mu.Lock()
	defer g.mu.Unlock()
	l := g.leading
	if l == nil || pos.Term < l.granted {
		return
	}
	for _, m := range l.members {
		if m.peer().peerNode != p.peerNode || m.Inc != inc || pos.LSN <= m.acked || pos.LSN > m.sent {
			continue
		}
		m.acked, m.room = pos.LSN, room
		m.owing, m.resends = time.Time{}, 0
		if l.change == nil {
			m.trust()
		}
		l.advance(b)
		return
	}
}

// refused takes a replica's word that it did not take an entry.
func (g *group) refused(p *peer, c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	g.mu.Lock()
	defer g.mu.Unlock()
	l := g.leading
	if l == nil {
		return
	}
	// somebody else is primary: our map will say so
	if f.Status == wire.StatusOldTerm && f.Term > l.term {
		g.fence = max(g.fence, f.Term)
		g.stepDown(b)
		return
	}
	for _, m := range l.members {
		if m.peer() != p || m.conn != c {
			continue
		}
		switch f.Status {
		case wire.StatusOldTerm, wire.StatusGap, wire.StatusBusy:
		case wire.StatusBehind:
			l.resendSoon(m)
			if !m.owing.IsZero() && g.e.silent(time.Since(m.owing)) {
				g.e.log.sparsely("replicas refused entries", m.Node, g.id, errors.New("the node's cluster map is behind"))
				l.suspect(m)
			}
		default:
			g.e.log.sparsely("replicas refused entries", m.Node, g.id, fmt.Errorf("%v%s", f.Status, reasonIn(f.Meta)))
			l.suspect(m)
		}
		m.dropped = true
		if !l.asksFirst(m) {
			m.rewind()
		}
	}
}

// asksFirst reports whether m gets refused entries again only after a good answer to askToSync. It
// is suspected and cannot leave the set (R10), so it may refuse them for a long time. If each
// refusal caused a resend, a slow link would fill up ahead of that question. mu is held.
func (l *leading) asksFirst(m *member) bool {
	invariant.Held(&l.mu)
	return m.suspected() && len(l.agree.InSync) <= l.minCopies() && (l.serves() || l.takeover.equal)
}

// earlyResendsMax resends, with pauses that double from a millisecond, take about a tick.
const earlyResendsMax = 6

// resendSoon has entries sent again that a member refused because its map was behind (R27). That
// meets the first write after most snapshots, which would otherwise wait for the tick although the
// map is a moment away (bench minutely-write). mu is held.
func (l *leading) resendSoon(m *member) {
	invariant.Held(&l.mu)
	if m.resending || m.resends >= earlyResendsMax {
		return
	}
	pause := time.Millisecond << m.resends
	m.resending, m.resends = true, m.resends+1
	time.AfterFunc(pause, func() {
		var b wire.Batch
		defer b.End()
		l.mu.Lock()
		defer l.mu.Unlock()
		if m.resending = false; l.group.leading == l && l.e.ctx.Err() == nil && slices.Contains(l.members, m) {
			l.pump(m, &b)
		}
	})
}

// watch finds replicas that owe an acknowledgement too long. mu of the group is held.
func (l *leading) watch(m *member, now time.Time) {
	invariant.Held(&l.mu)
	switch {
	case m.acked >= m.sent || !m.live:
		m.owing = time.Time{}
	case m.owing.IsZero():
		m.owing = now
	case m.peer().overdue(m.owing, now):
		if conn := m.peer().current(); conn != nil {
			m.peer().stalled()
		}
		m.owing = now
	case l.neglects(m, now):
		m.peer().renewIfSilent(now)
		l.suspect(m)
		m.owing = now
	}
	if m.conn != nil && m.peer().current() == nil {
		m.peer().ensure()
	}
}
