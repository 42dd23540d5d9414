package replica

import (
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// A client that does not hear the answer to a change sends it again. With one writer that is
// harmless: nobody else can have written there since. On a shared VDI it would undo a later write
// of another client (invariant 7). So changes of shared VDIs carry a number of their session. Every
// replica remembers those that may still be sent again, and a primary answers them without doing
// them again.
//
// All in-sync replicas remember the same: entries carry the numbers, and a replica that joins is
// told (KindOnce). When all members have ended (R6) the memory is gone. Then clients fail what was
// under way with EIO instead of sending it again. When a session ends, its changes are refused and
// forgotten.
type doneChanges map[uint64]*doneSession

// doneSession is what is known of a session: of its changes from low on those that are numbered.
type doneSession struct {
	low  uint64
	done map[uint64]doneChange
}

type doneChange struct {
	lsn  uint64
	part wire.Part
}

// doneMax bounds what is remembered of a session in one group: a client that has so many changes
// without an answer waits.
const doneMax = 4096

// note remembers that an entry of a change is numbered.
func (c *doneChanges) note(id wire.ChangeID, part wire.Part, lsn uint64) {
	if id.Sess == 0 {
		return
	}
	if *c == nil {
		*c = doneChanges{}
	}
	s := (*c)[id.Sess]
	if s == nil {
		s = &doneSession{done: map[uint64]doneChange{}}
		(*c)[id.Sess] = s
	}
	if id.Low > s.low {
		s.low = id.Low
		for seq := range s.done {
			if seq < s.low {
				delete(s.done, seq)
			}
		}
	}
	if id.Seq >= s.low {
		s.done[id.Seq] = doneChange{lsn, part}
	}
}

// parts says how many entries of a change are numbered.
func (c doneChanges) parts(id wire.ChangeID) int {
	if s := c[id.Sess]; s != nil {
		if d, ok := s.done[id.Seq]; ok {
			return int(d.part&^wire.PartLast) + 1
		}
	}
	return 0
}

// forgetEnded drops what is known of sessions that have ended, so far as the map knows.
func (c doneChanges) forgetEnded(m *state.Map) {
	for sess := range c {
		if sess < m.NextSess && m.Session(sess) == nil {
			delete(c, sess)
		}
	}
}

// doneBefore answers a change that was done already: when it is committed, as any. false: it is to
// be done. mu is held.
func (l *leading) doneBefore(r *wire.Request, b *wire.Batch) bool {
	invariant.Held(&l.mu)
	id := r.IO.Once
	s := l.done[id.Sess]
	if s == nil {
		return false
	}
	d, ok := s.done[id.Seq]
	switch {
	case id.Seq < s.low: // a late copy: nobody waits for its answer any more
		l.refuse(r, wire.StatusOldConn, b)
		return true
	case !ok && len(s.done) >= doneMax && id.Seq != id.Low:
		l.refuse(r, wire.StatusBusy, b)
		return true
	case !ok || d.part&wire.PartLast == 0:
		return false
	}
	l.e.Stats.DoneBefore.Add(1)
	if en := l.log.find(d.lsn); en != nil {
		if en.req != nil {
			l.refuse(en.req, wire.StatusOldConn, b)
		}
		en.req = r
		return true
	}
	l.answer(r, objstore.Number{Term: l.term, LSN: d.lsn}, b)
	return true
}

// tellDone tells a replica that begins to follow the stream all that is known, if there is
// anything. mu is held.
func (l *leading) tellDone(m *member, b *wire.Batch) *asked {
	invariant.Held(&l.mu)
	var meta []byte
	for sess, s := range l.done {
		for seq, d := range s.done {
			x := wire.OnceDone{Once: wire.ChangeID{Sess: sess, Seq: seq, Low: s.low}, LSN: d.lsn, Part: d.part}
			meta = x.Append(meta)
		}
	}
	if len(meta) == 0 {
		return nil
	}
	return m.peer().ask(wire.Header{Kind: wire.KindOnce, Group: uint32(l.id), Term: l.term, From: l.e.self().Inc, To: m.Inc}, meta, nil, nil, b)
}

// takeDone takes the primary's word in place of what is known here.
func (g *group) takeDone(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	g.mu.Lock()
	defer g.mu.Unlock()
	s := g.admit(f, b)
	if s == wire.StatusOK && g.local.syncing() && c != g.local.source {
		s = wire.StatusGap
	}
	var list doneChanges
	if wire.EachOnceDone(f.Meta, func(x wire.OnceDone) { list.note(x.Once, x.Part, x.LSN) }) != nil {
		s = wire.StatusInvalid
	}
	if s == wire.StatusOK {
		g.done = list
	}
	g.deny(c, f, s, nil, b)
}
