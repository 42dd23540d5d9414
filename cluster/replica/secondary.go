package replica

import (
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// following is whom a secondary has the end of its log from.
type following struct {
	conn *wire.Conn
	term uint64
	from uint64 // the primary's incarnation
	held bool   // not acknowledged: a later term is known, and whose it is only by the next map
}

// fromPrimary takes what a primary sends to a replica.
func (e *Engine) fromPrimary(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	// no such group, or our map does not know it yet
	if e.agreed().Group(state.GroupID(f.Group)) == nil {
		e.answer(c, f, wire.StatusBehind, nil, b)
		return
	}
	g := e.group(state.GroupID(f.Group))
	if g.backlog.size.Load() > 0 || !g.take(c, f, false, b) {
		g.postpone(c, f, b)
	}
}

// take handles a message from a primary. It returns false, and leaves it unhandled, if the journal
// is full, or if it would read the drive and mayWait is not set (R29).
func (g *group) take(c *wire.Conn, f *wire.Frame, mayWait bool, b *wire.Batch) bool {
	switch f.Kind {
	case wire.KindAppend:
		return g.append(c, f, mayWait, b)
	case wire.KindCommits:
		if f.Flags&flagFlushed != 0 {
			wire.EachGroupPos(f.Meta, g.e.takeFlushed)
			break
		}
		wire.EachGroupPos(f.Meta, func(pos wire.GroupPos) { g.e.group(state.GroupID(pos.Group)).takeCommit(f, pos) })
	case wire.KindSync:
		g.sync(c, f, b)
	case wire.KindActivate:
		g.position(c, f, b)
	case wire.KindMapCheck:
		g.answerMapCheck(c, f, b)
	case wire.KindSyncStart:
		if f.Flags == flagRival {
			g.tellRival(c, f, b)
			break
		}
		g.syncStart(c, f, b)
	case wire.KindUnitList:
		g.unitList(c, f, b)
	case wire.KindUnitGet, wire.KindVerify:
		if !mayWait && f.Kind == wire.KindUnitGet { // it needs all tables of the object
			return false
		}
		g.unitGet(c, f, b)
	case wire.KindDigests:
		g.tellDigests(c, f, b)
	case wire.KindAges:
		g.tellAges(c, f, b)
	case wire.KindFlaws:
		g.tellFlaws(c, f, b)
	case wire.KindCopyData:
		g.copyData(c, f, b)
	case wire.KindCopyEnd, wire.KindCopyDrop:
		g.copyEnd(c, f, b)
	case wire.KindSyncEnd:
		g.syncEnd(c, f, b)
	case wire.KindOnce:
		g.takeDone(c, f, b)
	case wire.KindFetch:
		g.fetchBlock(c, f, b)
	default:
		g.e.answer(c, f, wire.StatusInvalid, []byte("unknown kind"), b)
	}
	return true
}

// admit compares the incarnations and the term of a message from a primary (R5, invariant 6). It is
// the only place that does. A later term than ours ends our role as primary. mu is held.
func (g *group) admit(f *wire.Frame, b *wire.Batch) wire.Status {
	invariant.Held(&g.mu)
	switch {
	case f.To != g.e.self().Inc:
		return wire.StatusWrongInc
	case f.Term < g.fence && !g.sameGrant(f.From, f.Term):
		return wire.StatusOldTerm
	case g.agree != nil && g.agree.Term == f.Term && g.agree.Primary.Inc != f.From:
		return wire.StatusWrongInc
	}
	if f.Term > g.fence {
		g.fence = f.Term
		g.stepDown(b)
	}
	if g.leading != nil { // our own term, from somebody else
		return wire.StatusOldTerm
	}
	if f.Kind == wire.KindSyncStart {
		g.leaveFailed()
	}
	if g.awaitsRemoval() {
		return wire.StatusBusy
	}
	if !g.open() { // not StatusGone: that would say that the group has nothing
		return wire.StatusFailed
	}
	g.follow(b)
	return wire.StatusOK
}

// sameGrant says that a term, though not the newest, belongs to the primary that still has the
// group: its sets changed, its numbers go on.
func (g *group) sameGrant(from, term uint64) bool {
	return g.agree != nil && g.agree.Term == g.fence && g.agree.Primary.Inc == from && term >= g.agree.Granted
}

// deny answers that a message changed nothing. mu is held.
func (g *group) deny(c *wire.Conn, f *wire.Frame, s wire.Status, meta []byte, b *wire.Batch) {
	h := wire.Header{Kind: f.Kind | wire.KindAnswer, Status: s, ID: f.ID, Group: f.Group, Term: g.fence, From: g.e.self().Inc}
	c.Send(&h, meta, nil, nil)
	b.Flush(c)
}

func (g *group) lockAndDeny(c *wire.Conn, f *wire.Frame, s wire.Status, meta []byte, b *wire.Batch) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.deny(c, f, s, meta, b)
}

// append takes the next entry of the group (R1). It is acknowledged when the journal has it.
// mayWait and the result are those of take.
func (g *group) append(c *wire.Conn, f *wire.Frame, mayWait bool, b *wire.Batch) bool {
	var m wire.Append
	head, err := m.Parse(f.Meta, f.Flags)
	en := getEntry()
	if err == nil {
		_, err = en.ParseHead(head)
	}
	if err == nil {
		en.Data, en.Soon = f.Data, f.Flags&wire.FlagSoon != 0
		err = en.VerifyData()
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	// damaged on its way: the stream is broken; the primary sends it again on another
	if err != nil {
		g.e.log.Warn("a primary's entry was refused", "group", g.id, "from", c.RemoteAddr(), "error", err,
			"next", "if this repeats, check both nodes' memory and network")
		en.free()
		c.Close(err)
		return true
	}
	if s := g.admitEntry(c, f, b); s != wire.StatusOK {
		en.free()
		g.deny(c, f, s, nil, b)
		return true
	}
	g.following.conn, g.following.term, g.following.from = c, f.Term, f.From
	switch lsn := en.Number.LSN; {
	case lsn <= g.log.last: // again
		en.free()
		g.journal(g.log.last, b)
		if g.log.journaled == g.log.last {
			g.ack(b)
		}
	case lsn != g.log.last+1:
		en.free()
		g.deny(c, f, wire.StatusGap, nil, b)
	case !g.e.inUse.view().accountsFor(g.id, &en.Entry, m.Basis): // R27, R28
		en.free()
		g.deny(c, f, wire.StatusBehind, nil, b)
	default:
		if !mayWait && !tablesOf(&en.Entry, g.local.store).in(g.local.data) {
			if !g.local.data.StageDeferred(&en.Entry) {
				en.free()
				return false
			}
		} else if err := g.local.data.StagePromised(&en.Entry); err == objstore.ErrWouldBlock {
			en.free()
			return false
		} else if err != nil {
			en.free()
			g.deny(c, f, statusOf(err), []byte(err.Error()), b)
			return true
		}
		if len(f.Data) > 0 {
			buf := f.Keep()
			en.Data, en.owner = buf.B, buf
		}
		en.change, en.part, en.basis = m.Once, m.Part, m.Basis
		g.done.note(en.change, en.part, lsn)
		g.log.add(en)
		g.journal(lsn, b)
	}
	g.learnCommit(m.Commit)
	if invariant.On {
		g.checkState()
	}
	return true
}

// admitEntry is admit for an entry. While we are brought up to date, all entries come on one
// connection. Only then may an empty entry stand for one whose object is still to be copied here.
func (g *group) admitEntry(c *wire.Conn, f *wire.Frame, b *wire.Batch) wire.Status {
	s, hole, syncing := g.admit(f, b), f.Flags&flagHole != 0, g.local.syncing()
	switch {
	case s != wire.StatusOK:
		return s
	case g.local.paused(): // it comes again in a moment
		return wire.StatusBusy
	case syncing && (c != g.local.source || g.local.state == ending && hole), !syncing && hole:
		return wire.StatusGap
	}
	return wire.StatusOK
}

// takeCommit takes a commit point.
func (g *group) takeCommit(f *wire.Frame, pos wire.GroupPos) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if f.To == g.e.self().Inc && pos.Term == g.fence && g.following != nil {
		g.learnCommit(pos.LSN)
	}
}

// learnCommit lets go of entries that every in-sync replica has. mu is held.
func (g *group) learnCommit(lsn uint64) {
	g.log.release(g.log.commitTo(min(lsn, g.log.last), true))
}

// ack tells the primary how far our journal has the group. mu is held.
func (g *group) ack(b *wire.Batch) {
	invariant.Held(&g.mu)
	f := g.following
	if f == nil || f.conn == nil {
		return
	}
	if f.held = f.term < g.fence && !g.sameGrant(f.from, f.term); f.held {
		return
	}
	var buf [12 + 20]byte
	credit := g.credit()
	meta := wire.AppendAcks(buf[:0], credit)
	pos := wire.GroupPos{Group: uint32(g.id), Term: f.term, LSN: g.log.journaled}
	h := wire.Header{Kind: wire.KindAcks, Group: uint32(g.id), Term: f.term, From: g.e.self().Inc}
	g.reportPressure(&h, credit)
	f.conn.Send(&h, pos.Append(meta), nil, nil)
	b.Flush(f.conn)
}

// sync makes all we have of the group durable, then answers.
func (g *group) sync(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	g.mu.Lock()
	s := g.admit(f, b)
	store, last := g.local.store, g.log.last
	if s != wire.StatusOK {
		g.deny(c, f, s, nil, b)
	}
	g.mu.Unlock()
	if s != wire.StatusOK {
		return
	}
	h := wire.Header{Kind: f.Kind | wire.KindAnswer, ID: f.ID, Group: f.Group, Term: f.Term}
	b.Sync(disk{store, g.e}, &syncedFor{g, c, h, store, last})
}

// position tells a new primary where we stand, and that no older one can change it any more (R2,
// R19).
func (g *group) position(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if s := g.admit(f, b); s != wire.StatusOK {
		g.deny(c, f, s, nil, b)
		return
	}
	if err := g.local.store.Commit(); err != nil {
		g.e.diskFailed(err)
		s := wire.StatusFailed
		// the term may be one that has us go on elsewhere
		if g.agree == nil || g.agree.Term < f.Term {
			s = wire.StatusBehind
		}
		g.deny(c, f, s, []byte(err.Error()), b)
		return
	}
	g.log.journaled = g.log.last
	h := wire.Header{Kind: f.Kind | wire.KindAnswer, ID: f.ID, Group: f.Group, Term: g.fence, From: g.e.self().Inc}
	if g.local.data.Damaged() {
		h.Flags = flagIncomplete
	}
	if g.local.data.AheadOfLog() {
		h.Flags |= flagAhead
	}
	c.Send(&h, g.where().Append(nil), nil, nil)
	b.Flush(c)
}

// where describes our copy. mu is held.
func (g *group) where() *wire.Position {
	p := positionOf(g.local.data)
	p.Commit, p.Lost, p.Credit = g.log.commit, g.local.state == lost, g.credit()
	return p
}

// positionOf is what a drive knows about its copy's log.
func positionOf(data *objstore.Group) *wire.Position {
	p := &wire.Position{Last: wire.Number(data.Last()), Syncing: data.Syncing()}
	for _, n := range data.TermStarts() {
		p.Terms = append(p.Terms, wire.Number(n))
	}
	return p
}
