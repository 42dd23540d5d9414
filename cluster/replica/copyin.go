package replica

import (
	"bytes"
	"encoding/binary"
	"errors"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/events"
	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/numbering"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// The replica's end of a resync (resync.go). Frames of one primary come on one connection, so
// copies and entries arrive in the order in which they were decided.

func wireKey(key objstore.Key) []byte { return binary.LittleEndian.AppendUint64(nil, uint64(key)) }

func parseKey(b []byte) (objstore.Key, bool) {
	if len(b) != 8 {
		return 0, false
	}
	return objstore.Key(binary.LittleEndian.Uint64(b)), true
}

// syncStart says where we stand; with flagBegin it marks our copy as a mixture and begins the
// stream after the number given.
func (g *group) syncStart(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if s := g.admit(f, b); s != wire.StatusOK {
		g.deny(c, f, s, nil, b)
		return
	}
	if f.Flags == 0 {
		if bytes.Equal(f.Meta, refusalNotice) {
			g.e.disks.room(g.local.store).refused.set()
		}
		if size, ok := ParseSize(f.Data); ok {
			if s := g.findRoom(size); s != wire.StatusOK {
				g.deny(c, f, s, []byte("its drives have no room below the fill limit"), b)
				return
			}
		}
		pos := g.where()
		// it may have every entry, and still need objects
		pos.Lost = pos.Lost || g.local.data.Damaged()
		g.tellPosition(c, f, pos, b)
		return
	}
	var theirs history
	if theirs.Parse(f.Meta) != nil || f.Flags&flagHistory == 0 {
		g.deny(c, f, wire.StatusInvalid, []byte("a resync begins with the primary's history"), b)
		return
	}
	if err := g.checkHistory(g.local.data, f.Term, &theirs); err != nil {
		g.deny(c, f, wire.StatusBusy, []byte(err.Error()), b)
		return
	}
	if f.Flags&flagBegin == 0 {
		g.deny(c, f, wire.StatusOK, nil, b)
		return
	}
	if g.local.state == ending || g.local.holdsResync() {
		g.deny(c, f, wire.StatusBusy, nil, b)
		return
	}
	if err := g.becomeMixture(&theirs); err != nil {
		g.deny(c, f, statusOf(err), []byte(err.Error()), b)
		return
	}
	if g.local.state == whole && g.log.last > 0 {
		g.e.cfg.Events.Count(events.Cleanup, "began to catch up, which overwrites its outdated copies", 1)
	}
	g.local.dropIncoming()
	g.log.restart(theirs.Last.LSN)
	g.local.source = c
	if invariant.On {
		g.checked.source = new(theirs)
	}
	if g.local.state != lost {
		g.local.state = mixture
	}
	g.done = nil // the primary's word on that follows
	g.deny(c, f, wire.StatusOK, nil, b)
}

// becomeMixture marks our copy before a resync changes its objects. A member may have to take over
// with that copy, and would then report its log as recovered (R17). So the log first gives up the
// entries that the primary lacks, which the resync takes out of the objects (R19). mu is held.
func (g *group) becomeMixture(theirs *history) error {
	data := g.local.data
	shared := objstore.Number(numbering.SharedEnd(historyOf(data), theirs))
	// Only a person gives up flushed entries, and then no client relies on this log.
	if shared != data.Last() && shared.LSN >= data.Flushed().LSN {
		return data.Rewind(shared)
	}
	return data.SetSyncing()
}

// admitCopy lets in only what belongs to the resync that began last: an older one may still have
// frames on an older connection. mu is held.
func (g *group) admitCopy(c *wire.Conn, f *wire.Frame, b *wire.Batch) wire.Status {
	invariant.Held(&g.mu)
	s, back, syncing := g.admit(f, b), f.Flags&flagBack != 0, g.local.syncing()
	switch {
	case s != wire.StatusOK:
	case back && !syncing && g.local.move != nil:
		s = wire.StatusBusy
	case back && !syncing:
		g.local.restored = time.Now()
	case !syncing || g.local.state == ending || c != g.local.source || back:
		s = wire.StatusGap
	}
	return s
}

// unitsMax bounds one answer to a listing.
const unitsMax = 4096

// unitList lists objects changed after a number, in order of their keys, a part at a time.
func (g *group) unitList(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	g.mu.Lock()
	o, s := g.admitReader(f, b)
	st := o.data
	g.mu.Unlock()
	var from wire.UnitList
	if err := from.Parse(f.Meta); s == wire.StatusOK && err != nil {
		s = wire.StatusInvalid
	}
	if s != wire.StatusOK {
		g.lockAndDeny(c, f, s, nil, b)
		return
	}
	var meta []byte
	n, more, disowned := 0, false, st.Disowned()
	err := st.Objects(from.Since, func(o objstore.ObjectInfo) bool {
		if uint64(o.Key) <= from.After {
			return true
		}
		if n == unitsMax {
			more = true
			return false
		}
		n++
		u := wire.UnitVersion{Key: uint64(o.Key), Version: wire.Number(o.Version)}
		if o.Damaged || disowned {
			u.Version = wire.Number{} // equal to nobody's: it is copied
		}
		meta = u.Append(meta)
		return true
	})
	h := wire.Header{Kind: f.Kind | wire.KindAnswer, Status: statusOf(err), ID: f.ID, Group: f.Group, Term: f.Term}
	if more {
		h.Flags = wire.FlagMore
	}
	c.Send(&h, meta, nil, nil)
	b.Flush(c)
}

// rangeOf is what a primary wants to know of an object.
func rangeOf(meta []byte) (key objstore.Key, r objstore.Range, ok bool) {
	var m wire.UnitPart
	if m.Parse(meta) != nil {
		return key, r, false
	}
	return objstore.Key(m.Key), objstore.Range{After: m.After, To: m.To, Since: m.Since, Blocks: int(m.Blocks),
		Unfinished: m.Flags&1 != 0, Ages: m.Flags&2 != 0}, true
}

// unitGet describes one object, or a part; for KindVerify after reading every block of it, in a
// goroutine of its own.
func (g *group) unitGet(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	g.mu.Lock()
	o, s := g.admitReader(f, b)
	g.mu.Unlock()
	key, r, ok := rangeOf(f.Meta)
	o.key = key
	if s == wire.StatusOK && !ok {
		s = wire.StatusInvalid
	}
	if s != wire.StatusOK {
		g.lockAndDeny(c, f, s, nil, b)
		return
	}
	if f.Kind == wire.KindVerify {
		h := f.Header
		g.e.wg.Go(func() {
			bad, hidden, u, more, err := o.verify(r)
			meta := binary.LittleEndian.AppendUint32(nil, uint32(len(bad)))
			h.Kind, h.Status = h.Kind|wire.KindAnswer, statusOf(err)
			if err == nil && u != nil {
				meta = u.Append(meta)
			}
			h.Flags = moreFlag(more)
			c.Send(&h, meta, nil, nil)
			c.Flush()
			for _, id := range hidden { // the primary finds bad blocks by reading them, and cannot find these
				found := rotFinding{group: g.id, blockID: id}
				g.e.Rotten(found.bad())
			}
		})
		return
	}
	u, more, err := o.Part(r)
	switch {
	case err != nil:
		g.lockAndDeny(c, f, statusOf(err), []byte(err.Error()), b)
	case u == nil:
		g.lockAndDeny(c, f, wire.StatusGone, nil, b)
	default:
		h := wire.Header{Kind: f.Kind | wire.KindAnswer, Flags: moreFlag(more), ID: f.ID, Group: f.Group, Term: f.Term}
		c.Send(&h, u.Append(nil), nil, nil)
		b.Flush(c)
	}
}

func moreFlag(more bool) uint8 {
	if more {
		return wire.FlagMore
	}
	return 0
}

const (
	// in KindCopyData: answer when all that was copied of the object so far is durable
	flagSettle = 1
	flagBack   = 2 // the object goes to a replica that is in sync, and has lost it
	flagPart   = 4 // in KindCopyEnd: the unit is a part of the object, and others follow
)

// copyData takes blocks of the object that is being copied to us; they go to free slots.
func (g *group) copyData(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	var items []wire.CopyItem
	key, err := wire.EachCopyItem(f.Meta, func(it wire.CopyItem) error {
		items = append(items, it)
		return nil
	})
	g.mu.Lock()
	defer g.mu.Unlock()
	s := g.admitCopy(c, f, b)
	if s == wire.StatusOK && err != nil {
		s = wire.StatusInvalid
	}
	if s != wire.StatusOK {
		g.deny(c, f, s, nil, b)
		return
	}
	if err := g.local.claim.use(len(f.Data)); err != nil && f.Flags&flagBack == 0 {
		g.local.dropIncoming()
		g.deny(c, f, wire.StatusNoSpace, []byte(err.Error()), b)
		return
	}
	in := g.local.copyOf(objstore.Key(key))
	h := f.Header
	buf := f.Keep()
	g.e.wg.Go(func() { // as many as the primary's copiers: each waits for its answer
		err := in.Put(items, buf.B, nil, h.Flags&flagSettle != 0)
		buf.Release()
		g.copyTaken(c, &h, in, err)
	})
}

// copyTaken answers a frame of copied blocks.
func (g *group) copyTaken(c *wire.Conn, h *wire.Header, in *objectHere, err error) {
	var meta []byte
	h.Kind, h.Flags, h.To = h.Kind|wire.KindAnswer, 0, 0
	switch {
	case errors.Is(err, errCopyOver):
		h.Status = wire.StatusGap
	case err != nil:
		h.Status, meta = statusOf(err), []byte(err.Error())
		g.mu.Lock()
		if g.local.incoming == in {
			g.local.dropIncoming()
		}
		g.mu.Unlock()
	}
	c.Send(h, meta, nil, nil)
	c.Flush()
}

// copyEnd makes the object exactly what the primary says, at once: of its blocks those that were
// copied are new, the others were here. It may be that the primary has none (KindCopyDrop).
func (g *group) copyEnd(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	var u *objstore.Unit
	var err error
	key, ok := parseKey(f.Meta)
	if f.Kind == wire.KindCopyEnd {
		if u, err = objstore.ParseUnit(f.Meta); err == nil {
			key, ok = u.Key, true
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	s := g.admitCopy(c, f, b)
	if s == wire.StatusOK && !ok {
		s = wire.StatusInvalid
	}
	if s == wire.StatusOK && f.Flags&flagBack == 0 {
		if err = g.checkObject(f, key, u); err != nil {
			s = wire.StatusBusy
		} else if invariant.On {
			g.checkReplaced(key)
		}
	}
	switch part := f.Flags&flagPart != 0; {
	case s != wire.StatusOK:
	case part && u == nil:
		s = wire.StatusBehind
	case part:
		err = g.local.copyOf(key).Lay(u)
		s = statusOf(err)
	default:
		err = g.local.copyOf(key).Install(u)
		g.local.dropIncoming()
		s = statusOf(err)
	}
	if err != nil {
		g.deny(c, f, s, []byte(err.Error()), b)
		return
	}
	g.deny(c, f, s, nil, b)
}

// syncEnd makes everything durable and takes the mark off: what we hold is a prefix again, as long
// as our own stream goes.
func (g *group) syncEnd(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	var m wire.SyncEnd
	err := m.Parse(f.Meta)
	g.mu.Lock()
	defer g.mu.Unlock()
	s, syncing := g.admit(f, b), g.local.syncing()
	switch {
	case s != wire.StatusOK:
	case syncing && c != g.local.source, err != nil, g.log.last < m.Last.LSN:
		s = wire.StatusGap
	case syncing && (f.Term != g.fence || g.local.state == ending):
		s = wire.StatusOldTerm
	}
	if s != wire.StatusOK {
		g.deny(c, f, s, nil, b)
		return
	}
	h := wire.Header{Kind: f.Kind | wire.KindAnswer, ID: f.ID, Group: f.Group, Term: f.Term}
	g.local.keepUntil = max(g.local.keepUntil, f.Term+1)
	g.local.endClaim()
	if !syncing {
		b.Sync(disk{g.local.store, g.e}, &syncedFor{g, c, h, g.local.store, g.log.last})
		return
	}
	if err := g.local.store.Commit(); err != nil {
		g.e.diskFailed(err)
		g.deny(c, f, wire.StatusFailed, []byte(err.Error()), b)
		return
	}
	if err := g.local.data.SetTermStarts(mergeTerms(m.Terms, g.local.data.TermStarts())); err != nil {
		g.deny(c, f, statusOf(err), []byte(err.Error()), b)
		return
	}
	g.makeWhole(objstore.Number(m.Last), func(err error, b *wire.Batch) {
		h.Status = statusOf(err)
		c.Send(&h, nil, nil, nil)
		b.Flush(c)
	})
}

// makeWhole takes the mark of a mixture off our copy, which has the log up to last. Nobody begins
// another resync meanwhile. done is called with mu held, when the disk has it. mu is held.
func (g *group) makeWhole(last objstore.Number, done func(error, *wire.Batch)) {
	invariant.Held(&g.mu)
	data, was := g.local.data, g.local.state
	g.local.state = ending
	g.e.wg.Go(func() {
		err := data.EndSyncing(last)
		var b wire.Batch
		g.mu.Lock()
		switch {
		case g.local.data != data: // it was given up
			err = errors.Join(err, objstore.ErrDropped)
		case err != nil:
			g.local.state = was
		default:
			g.local.state = whole
		}
		if err != nil {
			g.e.log.Error("cannot record the end of a resync", "group", g.id, "error", err, "next", "see `sheep node disk list`")
		}
		done(err, &b)
		g.mu.Unlock()
		b.End()
	})
}

// mergeTerms is the primary's history of terms and, beyond it, what our own stream began since:
// both exact, as numbering.LastCommon needs them.
func mergeTerms(theirs []wire.Number, ours []objstore.Number) []objstore.Number {
	var out []objstore.Number
	for _, n := range theirs {
		out = append(out, objstore.Number(n))
	}
	newest := uint64(0)
	if len(out) > 0 {
		newest = out[len(out)-1].Term
	}
	for _, n := range ours {
		if n.Term > newest {
			out = append(out, n)
		}
	}
	return out
}
