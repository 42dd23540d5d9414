package replica

import (
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// verdict is what becomes of a request before it is looked at further.
type verdict uint8

const (
	proceed   verdict = iota
	refuse            // with the status
	elsewhere         // another group is the home of its object (R25)

	// It waits here (see unpark and rerun) for what reasons says.
	parkActivating
	parkResigned
	parkClosing
	parkLow
	parkStalled
	parkHanding
	parkFull
	parkCopying
	parkMoving
	parkSealed
	parkHeld
)

// submit runs a request from now or later.
func (g *group) submit(r *wire.Request, b *wire.Batch) {
	g.mu.Lock()
	g.handle(r, b)
	g.mu.Unlock()
}

// handle decides about a request and does it. mu is held; the agreed map is looked at under it, so
// that whoever publishes a map and then takes mu knows that every later request sees it (R22).
func (g *group) handle(r *wire.Request, b *wire.Batch) {
	v := g.e.inUse.view()
	if r.Came == 0 {
		r.Came = g.e.due.looked.Load()
	}
	if g.leading == nil {
		g.refuse(r, wire.StatusNotPrimary, b)
		return
	}
	g.leading.handle(r, v, b)
}

// handle is the group's, for its primary.
func (l *leading) handle(r *wire.Request, v *view, b *wire.Batch) {
	switch what, status := l.judge(r, v); what {
	case refuse:
		l.refuse(r, status, b)
	case elsewhere:
		l.sendAway(r, b)
	case proceed:
		if v.fills != nil && l.awaitsFill(r, v, b) {
			return
		}
		switch r.Kind {
		case wire.KindRead:
			l.read(r, v, b)
		case wire.KindExtents:
			if l.hasTables(r, v, b) {
				l.extents(r, v, b)
			}
		case wire.KindWrite:
			if !l.doneBefore(r, b) && !l.holdBack(r, b) && !l.yieldToEncoder(r, b) && l.hasTables(r, v, b) &&
				!l.repairsFirst(r, v) && !l.fills(r, v, b) {
				l.write(r, v, b)
			}
		case wire.KindZero, wire.KindTrim:
			if !l.doneBefore(r, b) && l.hasTables(r, v, b) && !l.repairsFirst(r, v) && !l.fills(r, v, b) {
				l.zero(r, v, b)
			}
		case wire.KindFlush:
			l.flush(r, b)
		default:
			l.refuse(r, wire.StatusInvalid, b)
		}
	default:
		r.EndTurn(b) // unlike back pressure, this wait says nothing about the node's load
		if what == parkHeld && !l.hold.overdue() {
			l.park(r, b)
		} else {
			l.parkOrRefuse(r, b)
		}
	}
}

// judge has the reasons not to do a request now that follow from the group's state and the map, in
// the order that matters: first who we are, then who asks, then what for. Those that depend on
// drives and data follow in handle.
func (l *leading) judge(r *wire.Request, v *view) (verdict, wire.Status) {
	writes := r.Kind == wire.KindWrite || r.Kind == wire.KindZero || r.Kind == wire.KindTrim
	switch {
	case l.takesOver() && r.Term <= l.term:
		return parkActivating, 0
	case !l.serves():
		return refuse, wire.StatusNotPrimary
	case r.Term < l.term:
		return refuse, wire.StatusOldTerm
	case r.Term > l.term || r.IO.Index > v.m.Index:
		return refuse, wire.StatusBehind
	case !l.e.cfg.Leased(): // invariant 4
		return refuse, wire.StatusBehind
	case l.resigned(): // resigned, unless raft refuses (R8)
		return parkResigned, 0
	case r.Kind == wire.KindFlush:
		return l.judgeFlush(r, v)
	case !inObject(&r.IO):
		r.Message = "range is not within an object"
		return refuse, wire.StatusInvalid
	}
	if status := v.admitRequest(r); status != wire.StatusOK {
		return refuse, status
	}
	d := v.m.VDI(r.IO.Vid)
	key := objstore.Key(r.IO.Key)
	switch {
	case state.GroupOf(v.m.Pool(d.Pool), uint32(key.Root()), key.Index()).Index() != l.id.Index():
		r.Message = "object is not of this group"
		return refuse, wire.StatusInvalid
	case !l.isHome(v.m, d):
		return elsewhere, 0
	case l.seal.covers(d.Root):
		return parkSealed, 0
	case l.awaitsDecision(&r.IO, v): // for hours, perhaps, so the client keeps the request
		return refuse, wire.StatusBusy
	case r.WantsWorking() && d.SnapID != 0: // the reader follows its disk to the next vid
		return refuse, wire.StatusReadOnly
	case !writes:
		return proceed, 0
	case r.IO.SessGen == 0 || d.State >= state.Frozen && r.Flags&wire.FlagFill == 0:
		return refuse, wire.StatusReadOnly
	case d.State == state.Closing && !(r.Flags&wire.FlagAgain != 0 && v.m.Owing(d.Vid) != nil):
		// R22: what was answered before it began belongs to it
		return parkClosing, 0
	case l.low():
		return parkLow, 0
	case l.stalled():
		return parkStalled, 0
	case l.handTo != state.NoNode:
		return parkHanding, 0
	case len(l.log.tail) >= tailMax:
		return parkFull, 0
	case l.pauses[key] > 0:
		return parkCopying, 0
	case l.local.paused():
		return parkMoving, 0
	case l.joinsHold(r):
		return parkHeld, 0
	}
	return proceed, 0
}

// admitRequest is admit, or admitFiller for a filler.
func (v *view) admitRequest(r *wire.Request) wire.Status {
	if r.Flags&wire.FlagFill != 0 {
		return v.admitFiller(r)
	}
	return v.admit(&r.IO)
}

// admit says whether who asks may do anything with the VDI that he names.
func (v *view) admit(io *wire.IO) wire.Status {
	d := v.m.VDI(io.Vid)
	switch {
	case d == nil || d.Gen != io.Gen: // rule 11
		return wire.StatusGone
	case uint32(objstore.Key(io.Key).Root()) != d.Root:
		return wire.StatusInvalid
	case io.SessGen != 0 && (d.State == state.Frozen || d.State == state.Deleted):
		return wire.StatusReadOnly // the session follows its disk to the next vid
	case io.SessGen != 0 && io.SessGen != d.SessGen:
		return wire.StatusFenced // R14
	case io.Once.Sess != 0 && v.m.Session(io.Once.Sess) == nil:
		return wire.StatusFenced // what was done once of an ended session is forgotten
	case d.Dead(): // the collector may have moved, or freed, what it had
		return wire.StatusReadOnly
	}
	return wire.StatusOK
}

func inObject(io *wire.IO) bool {
	return io.Len > 0 && uint64(io.Off)+uint64(io.Len) <= objstore.ObjectSize
}

// judgeFlush: a fenced session must not be told that its writes are safe.
func (l *leading) judgeFlush(r *wire.Request, v *view) (verdict, wire.Status) {
	d := v.m.VDI(r.IO.Vid)
	if r.IO.SessGen != 0 && d != nil && d.Gen == r.IO.Gen {
		switch {
		case d.State == state.Frozen:
			return refuse, wire.StatusReadOnly
		case d.State == state.Deleted || r.IO.SessGen != d.SessGen:
			return refuse, wire.StatusFenced
		}
	}
	switch known := d != nil && d.Gen == r.IO.Gen; {
	case known && !l.isHome(v.m, d):
		return elsewhere, 0
	case known && l.seal.covers(d.Root), !known && l.seal.active:
		return parkSealed, 0
	case l.low():
		return parkLow, 0
	}
	return proceed, 0
}

// isHome says that the group serves its share of a VDI's objects (R25).
func (g *group) isHome(m *state.Map, d *state.VDI) bool { return m.Home(d, g.id.Index()) == g.id }

// sendAway answers a request whose object has another home. A change of a shared VDI may have been
// done here before the switch, and must not be done there again (invariant 7).
func (l *leading) sendAway(r *wire.Request, b *wire.Batch) {
	switch {
	case l.doneBefore(r, b):
	case l.done.parts(r.IO.Once) > 0:
		r.Message = "the object moved to another group before the request was complete"
		l.refuse(r, wire.StatusFailed, b)
	default:
		l.refuse(r, wire.StatusElsewhere, b)
	}
}

// refuse ends a request without having done it.
func (g *group) refuse(r *wire.Request, s wire.Status, b *wire.Batch) {
	r.Status = s
	r.Done = wire.Done{Term: g.fence, Index: g.e.agreed().Index}
	b.Complete(r)
}
