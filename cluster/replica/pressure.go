package replica

import (
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Back pressure (store rule 22). A store that does not keep up blocks whoever stages an entry. That
// goroutine holds a group's lock and reads a connection, so the node would appear to hang. Instead,
// the primary parks client writes before they get a number, for as long as its own store or the
// store of an in-sync replica asks for it. Reads, flushes and acknowledgements continue.
//
// Replicas report their pressure in the header of acknowledgements.

// Flags of KindAcks, and of the answer to a KindSyncStart that only asks for the position.
const (
	flagWait      = 1  // objstore.Pressure.Wait
	flagRoomComes = 2  // the credit is low, and a checkpoint may raise it
	flagLarge     = 4  // objstore.Pressure.Large
	flagBulk      = 8  // objstore.Pressure.Bulk
	flagSlowDrive = 64 // objstore.Store.Slow
)

// reportPressure adds the state of the group's drive to a message that carries its credit. In
// KindAcks, ID is objstore.Pressure.Delay in microseconds. mu is held.
func (g *group) reportPressure(h *wire.Header, c wire.Credit) {
	invariant.Held(&g.mu)
	p := g.local.store.Pressure()
	if p.Wait {
		h.Flags |= flagWait
	}
	if p.Large {
		h.Flags |= flagLarge
	}
	if p.Bulk {
		h.Flags |= flagBulk
	}
	if g.local.store.Slow() {
		h.Flags |= flagSlowDrive
	}
	if c.Bytes < RoomMargin+objstore.ObjectSize && g.local.store.MakeRoom(RoomMargin) {
		h.Flags |= flagRoomComes
	}
	h.Flags |= g.e.filledFlags(g.local.store)
	if h.Kind == wire.KindAcks {
		h.ID = uint64(p.Delay.Microseconds())
	}
}

// tellPosition answers a primary that asks for the position and the credit. mu is held.
func (g *group) tellPosition(c *wire.Conn, f *wire.Frame, pos *wire.Position, b *wire.Batch) {
	h := wire.Header{Kind: f.Kind | wire.KindAnswer, ID: f.ID, Group: f.Group, Term: g.fence, From: g.e.self().Inc}
	g.reportPressure(&h, pos.Credit)
	c.Send(&h, pos.Append(nil), nil, nil)
	b.Flush(c)
}

// takePressure is the other end of reportPressure.
func (d *peerDrive) takePressure(h *wire.Header, now time.Duration) {
	d.wait.Store(h.Flags&flagWait != 0)
	d.filled.Store(uint32(h.Flags & (flagFilled | flagFilledUrgent | flagCrowded)))
	d.large.Store(h.Flags&flagLarge != 0)
	d.bulk.Store(h.Flags&flagBulk != 0)
	d.slow.Store(h.Flags&flagSlowDrive != 0)
	d.roomComes.Store(h.Flags&flagRoomComes != 0)
	switch {
	case h.Kind != wire.KindAcks:
	case h.ID == 0:
		d.until.Store(0)
	default:
		delay := time.Duration(min(h.ID, uint64(objstore.DelayMax.Microseconds()))) * time.Microsecond
		d.until.Store(int64(now + delay))
	}
}

// delay is how long a write for the drive should be held back now.
func (d *peerDrive) delay(now time.Duration) time.Duration {
	until := time.Duration(d.until.Load())
	if until == 0 {
		return 0
	}
	return max(0, until-now)
}

// hold is a primary's state of back pressure. The first write that meets pressure fixes the end of
// the hold, and later writes to the group queue behind it. They all proceed at that time, even if
// other groups have raised the pressure again, so that a busy group cannot starve a quiet one.
type hold struct {
	active    bool
	until     time.Time
	releasing bool // the writes that were held are being handled
}

// holdGrace is how long after the planned end of a hold all its writes still keep their places. It
// exceeds a client's pause between two tries, so that a refused write gets into the next hold.
const holdGrace = 600 * time.Millisecond

// overdue reports whether the hold waits for a drive that may never catch up.
func (h *hold) overdue() bool { return time.Since(h.until) > holdGrace }

// holdBack parks a write if a drive of the group is under pressure. mu is held.
func (l *leading) holdBack(r *wire.Request, b *wire.Batch) bool {
	invariant.Held(&l.mu)
	if l.hold.releasing || l.goesFirst(r) {
		return false
	}
	p := l.pressureOn(r)
	if !p.Wait && (p.Delay == 0 || l.justLoaded(r)) { // a write is delayed once, before its load
		return false
	}
	l.e.Stats.Holds.Add(1)
	l.hold = hold{active: true, until: time.Now().Add(p.Delay)}
	l.park(r, b)
	return true
}

// joinsHold reports whether a request has to queue behind the writes that are held. mu is held.
func (l *leading) joinsHold(r *wire.Request) bool {
	return l.hold.active && r.Kind == wire.KindWrite && !l.justLoaded(r) && !l.goesFirst(r)
}

// goesFirst reports whether a write is spared a delay (R42). It still stops when a drive makes
// writes wait. mu is held.
func (l *leading) goesFirst(r *wire.Request) bool {
	return r.Flags&wire.FlagLight != 0 && !l.pressureOn(r).Wait
}

func (l *leading) pressureOn(r *wire.Request) objstore.Pressure {
	return l.pressure(l.local.store.Large(len(r.Data)), r.Flags&wire.FlagBulk != 0)
}

// pressure is the highest among the in-sync replicas, this one included, for a large or a small
// write. bulk says that it has wire.FlagBulk. mu is held.
func (l *leading) pressure(large, bulk bool) objstore.Pressure {
	invariant.Held(&l.mu)
	p := l.local.store.Pressure()
	if p.Large && !large || p.Bulk && !bulk {
		p = objstore.Pressure{}
	}
	for _, m := range l.members {
		if m.inSync() && m.room != nil && (large || !m.room.large.Load()) && (bulk || !m.room.bulk.Load()) {
			p.Delay, p.Wait = max(p.Delay, m.room.delay(l.e.now())), p.Wait || m.room.wait.Load()
		}
	}
	return p
}

// releaseHold lets the held writes proceed when their time has come and no drive makes them wait.
// The ticker calls it. mu is held.
func (l *leading) releaseHold(now time.Time, b *wire.Batch) {
	invariant.Held(&l.mu)
	if !l.hold.active || now.Before(l.hold.until) {
		return
	}
	if len(l.parked) > 0 && l.pressure(true, true).Wait {
		// There are no acknowledgements while nothing is numbered, so the replicas are asked.
		for _, m := range l.members {
			if m.makesWait() && now.Sub(m.asked) >= roomFresh {
				l.askRoom(m)
				m.watchQuestion(now)
			}
		}
		return
	}
	l.hold = hold{releasing: true}
	l.rerun(b)
	l.hold = hold{}
}

// watchQuestion ends the connection to a member that owes an answer to askRoom and is silent (R8).
// It owes no acknowledgement while writes are held, so watch would not notice. mu is held.
func (m *member) watchQuestion(now time.Time) {
	if conn := m.peer().current(); conn != nil && m.peer().overdue(m.asking, now) {
		m.peer().stalled()
		m.asking = now
	}
}

// makesWait says that writes wait for the member's drive.
func (m *member) makesWait() bool { return m.inSync() && m.room != nil && m.room.wait.Load() }

// heldFor says whose drives the held writes wait for; no nodes means this one. mu is held.
func (l *leading) heldFor() wire.Wait {
	return wire.Wait{For: wire.ForDisk, Nodes: nodesOf(l.members, (*member).makesWait)}
}
