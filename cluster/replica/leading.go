package replica

import (
	"errors"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// leading is what a primary keeps for one grant of a group. It ends with the grant.
type leading struct {
	*group
	granted uint64  // the term of the grant
	term    uint64  // the one we number and send under: it rises when the set changes
	tenure  *Tenure // what background jobs see of it

	members   []*member
	change    *change      // proposed and undecided (R9)
	handTo    state.NodeID // give the role to this member as soon as nothing is under way
	noHand    time.Time    // no hand-over before: the last one was refused
	namesGone bool         // the set names a member that ended or lost its disk: writes wait (R10)
	takeover  *takingOver  // nil: we serve

	askedSkipped time.Time // when skipped members were asked last (skipped.go)

	waiting
	hold      hold                 // of writes, for drives that do not keep up (pressure.go)
	pauses    map[objstore.Key]int // of writes to objects (pause.go)
	healer    healer
	badReads  badReads
	olderWait olderWait
	coder     Coder  // nil: the pool has no code
	encoded   moment // when blocks were last encoded
	flushes   flushState
	durable   uint64 // on every in-sync replica, surviving a power cut
	told      uint64 // the commit point the replicas were last told
	lazy      bool   // they are told by the next tick
	leaseOut  bool   // answers wait for our lease
	scratch   []byte // for encoding what is sent

	flushedDue bool // it is in due.flushed
	unguarded  bool // the takeover found data without a record of a flush
}

// lead begins a grant. mu is held.
func (g *group) lead(b *wire.Batch) {
	invariant.Held(&g.mu)
	g.local.unpause()
	l := &leading{group: g, granted: g.agree.Granted, term: g.agree.Term, handTo: state.NoNode, noHand: time.Now().Add(handPause)}
	l.takeover, l.tenure = newTakeover(), &Tenure{l}
	l.healer.worker = l.tenure.worker()
	if code := g.e.agreed().CodeOf(g.id); code.Encodes() {
		l.coder = g.e.cfg.NewCoder(l.tenure, code)
	}
	g.leading, g.following = l, nil
	if len(g.agree.Disputed) > 0 {
		g.e.wg.Go((&settler{l.tenure.worker()}).settle)
	}
	l.setMembers()
	l.takeover.ask(l, b)
	l.takeover.step(l, b)
}

// ended says that the group has another primary, or that we begin anew. mu is held.
func (l *leading) ended() bool { return l.group.leading != l }

// serves says that requests are done here. mu is held.
func (l *leading) serves() bool { return l != nil && l.takeover == nil && !l.ended() }

// served is our grant of the group, if requests are done here, else nil.
func (g *group) served() *leading {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.leading.serves() {
		return nil
	}
	return g.leading
}

// takesOver says that the members are being made equal. mu is held.
func (l *leading) takesOver() bool { return l != nil && l.takeover != nil }

// end refuses whatever is under way. Numbered entries stay in the tail: the next primary decides
// about them, and their requests are sent again by their clients. mu is held.
func (l *leading) end(b *wire.Batch) {
	invariant.Held(&l.mu)
	for _, m := range l.members {
		m.drop()
	}
	for _, en := range l.log.tail {
		if en.req != nil {
			l.refuse(en.req, wire.StatusNotPrimary, b)
			en.req = nil
		}
	}
	for _, r := range append(l.parked, l.takeReads(forever)...) {
		l.refuse(r, wire.StatusNotPrimary, b)
	}
	for _, x := range l.loads {
		l.refuse(x.r, wire.StatusNotPrimary, b)
	}
	l.flushes.abandon(l, b)
	l.wakeWaiters(forever)
	// who still has it finds nothing to do
	l.members, l.change, l.takeover, l.handTo = nil, nil, nil, state.NoNode
	l.parked, l.loads, l.pauses = nil, nil, nil
}

// goOn continues as primary under a new term of the same grant: the set changed. mu is held.
func (l *leading) goOn(b *wire.Batch) {
	invariant.Held(&l.mu)
	l.term = l.agree.Term
	l.tellFlushedLater()
	if l.change != nil && l.change.term < l.term {
		l.change = nil
	}
	l.setMembers()
	for _, m := range l.members {
		l.pump(m, b)
	}
	l.advance(b)
	l.flushes.setChanged(l, b)
	l.rerun(b)
	l.wantSet()
}

// setMembers makes the list of replicas follow the agreed set; joiners stay. mu is held.
func (l *leading) setMembers() {
	invariant.Held(&l.mu)
	self, agreed := l.e.self(), l.e.agreed()
	var list []*member
	l.namesGone = false
	for _, m := range l.agree.InSync {
		if m == self {
			continue
		}
		if !agreed.Intact(m) {
			l.namesGone = true
			continue
		}
		x := l.member(m)
		if x == nil && l.serves() { // it was taken over without it
			l.namesGone = true
			continue
		}
		if x == nil {
			x = l.newMember(m, false)
		}
		if x.joiner != nil { // has become a member
			x.joiner.end()
			x.joiner = nil
		}
		if x.suspected() { // it is not asked any more, and may have refused entries (asksFirst)
			x.rewind()
		}
		x.membership = inSync
		list = append(list, x)
	}
	for _, x := range l.members {
		if isMember(l.agree.InSync, x.Member) {
			continue
		}
		if !x.inSync() && l.mayJoin(x) {
			list = append(list, x)
			continue
		}
		x.drop()
	}
	l.members = list
}

// mayJoin says whether a joiner's resync goes on under the present map. mu is held.
func (l *leading) mayJoin(x *member) bool {
	invariant.Held(&l.mu)
	switch {
	case l.change != nil && l.change.adds(x.Member): // undecided (R9)
		return true
	case x.joiner.ctx.Err() != nil:
		return false
	case x.membership >= ready:
		// It keeps its copy for that one term (R21). If it is no target any more, it joins and
		// leaves again, which ends the term.
		return x.readyIn == l.term
	}
	return isTarget(l.agree.Target, x.Node)
}

func (l *leading) member(m state.Member) *member {
	for _, x := range l.members {
		if x.Member == m {
			return x
		}
	}
	return nil
}

// inSyncMembers are the other members of the set. mu is held.
func (l *leading) inSyncMembers() []*member {
	var list []*member
	for _, m := range l.members {
		if m.inSync() {
			list = append(list, m)
		}
	}
	return list
}

// dropEnded forgets members whose incarnation ended but who stay named in the set because it would
// fall below min-copies (R10): they never answer again, and what they had beyond us nobody was told
// of. mu is held.
func (l *leading) dropEnded() {
	invariant.Held(&l.mu)
	agreed := l.e.agreed()
	for i := 0; i < len(l.members); {
		if m := l.members[i]; m.inSync() && !agreed.Intact(m.Member) {
			l.namesGone = true
			m.drop()
			l.members = append(l.members[:i:i], l.members[i+1:]...)
			continue
		} else if m.joiner != nil && !agreed.Intact(m.Member) && (l.change == nil || !l.change.adds(m.Member)) {
			m.joiner.fail(errEnded) // its next incarnation is to be brought up to date
		}
		i++
	}
}

var errEnded = errors.New("its incarnation has ended")

// low says that fewer than min-copies have what is committed, or that the set still names one that
// has not (R10): reads go on, writes and flushes wait.
func (l *leading) low() bool {
	if l.namesGone {
		return true
	}
	n := 1
	for _, m := range l.members {
		if m.inSync() {
			n++
		}
	}
	return n < l.minCopies()
}

// required says whether commits wait for m: it is in the set, or its joining is proposed and
// undecided (R9).
func (l *leading) required(m *member) bool {
	return m.inSync() || l.change != nil && l.change.adds(m.Member)
}

// mustSync says whether flushes wait for m: commits do (R9), or it has everything and is about to
// join (R11).
func (l *leading) mustSync(m *member) bool {
	return l.required(m) || m.membership == ready || m.membership == durable
}

// minCopies is the pool's.
func (g *group) minCopies() int {
	if p := g.e.agreed().Pool(uint16(g.id >> 16)); p != nil {
		return p.MinCopies
	}
	return 1
}

// atRest says that nothing waits and nobody owes anything.
func (l *leading) atRest() bool {
	return len(l.log.tail) == 0 && len(l.parked) == 0 && len(l.reads) == 0 && l.flushes.idle() && l.change == nil && l.handTo == state.NoNode && !l.leaseOut
}

// tick does what nobody asks for. mu is held.
func (l *leading) tick(now time.Time, seldom bool, b *wire.Batch) {
	invariant.Held(&l.mu)
	if l.takesOver() {
		l.stir()
		l.takeover.tick(l, now, b)
		return
	}
	if !l.atRest() || l.stalled() {
		l.stir()
	} else if !seldom {
		return
	}
	l.dropEnded()
	l.flushUnguarded(b)
	l.askSkipped(now, b)
	l.releaseHold(now, b)
	if l.leaseOut || len(l.parked) > 0 || len(l.reads) > 0 {
		l.advance(b)
		l.rerun(b)
	}
	if l.awaitsMember() {
		l.dischargeStranded()
	}
	l.flushes.setChanged(l, b)
	for _, m := range l.members {
		l.pump(m, b)
		l.watch(m, now)
		l.confirm(m, now, b)
	}
	if l.change == nil {
		l.wantSet()
	}
}

// otherMember picks who takes a group over when we resign it: the first in-sync member in order of
// preference, and only where our disk has failed, or our network is slow, one that did not answer
// us lately: it is in service, and does better. mu is held.
func (l *leading) otherMember(m *state.Map) state.NodeID {
	invariant.Held(&l.mu)
	best, rank := state.NoNode, 1<<30
	for _, x := range l.members {
		if !x.inSync() || !m.InService(x.Member) {
			continue
		}
		r := rankOf(m, l.agree, x.Node)
		if x.suspected() {
			if (l.local.store == nil || l.local.store.Err() == nil) && !l.e.slow.SelfSlow() {
				continue
			}
			r += 2 * (len(l.agree.Target) + 1)
		}
		if r < rank {
			best, rank = x.Node, r
		}
	}
	return best
}

// rankOf is lower for a node that placement prefers as a group's primary.
func rankOf(m *state.Map, sg *state.Group, node state.NodeID) int {
	r := slices.Index(sg.Target, node)
	if r < 0 {
		r = len(sg.Target)
	}
	if m.InMaintenance(node) {
		r += len(sg.Target) + 1
	}
	return r
}
