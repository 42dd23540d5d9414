package replica

import (
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/numbering"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// A copy is overwritten or deleted only after it has checked that its successor has all that was
// flushed in it (R40). Otherwise its node disputes the group through raft, and a person decides
// (settle.go). The check relies on nothing that the successor believes about itself.

// Flags of KindSyncStart. Without any, it asks for the replica's position.
const (
	flagBegin   = 1 // the resync begins
	flagHistory = 2 // the meta is the primary's history
	flagRival   = 4 // it only asks for the disputing copy (rival.go)
)

var errDisputed = errors.New("this copy has flushed writes that the group lacks")

type history = numbering.History

func historyOf(data *objstore.Group) *history {
	pos := positionOf(data)
	return &history{Last: pos.Last, Terms: pos.Terms}
}

// includes reports whether a history has an entry, or begins too late to tell.
func includes(h *history, n objstore.Number) bool { return numbering.Includes(h, wire.Number(n)) }

// checkSuccessor returns nil if a copy may give way to the primary of a term. accounts says whether
// that has what the copy had when an entry was flushed.
func (g *group) checkSuccessor(data *objstore.Group, term uint64, accounts func(flushed objstore.Number) bool) error {
	m, flushed := g.e.agreed(), data.Flushed()
	sg := m.Group(g.id)
	if flushed.IsZero() || sg == nil || wasGivenUp(m, sg, flushed.Term) || !g.disputes(sg, flushed) && accounts(flushed) {
		return nil
	}
	if sg.Term < term || term <= flushed.Term { // we may not know of a force yet, or the message is old
		return errLater
	}
	if !slices.Contains(sg.Disputed, g.node()) {
		g.e.proposer.dispute(sg, flushed)
	}
	return errDisputed
}

// disputes reports whether a copy of ours may be the one for which we dispute the group.
func (g *group) disputes(sg *state.Group, flushed objstore.Number) bool {
	return slices.Contains(sg.Disputed, g.node()) && !flushed.IsZero() && flushed.Term <= sg.DisputedTerm
}

// settledBy returns the entry with which the group has regained the writes up to another.
func (g *group) settledBy(flushed objstore.Number) (_ objstore.Number, ok bool) {
	sg := g.e.agreed().Group(g.id)
	if sg == nil || sg.Settled == nil || numbering.Newer(wire.Number(flushed), wire.Number(sg.Settled.UpTo)) {
		return objstore.Number{}, false
	}
	return objstore.Number(sg.Settled.By), true
}

// wasGivenUp reports whether a force or a rescue has given up what the group lacks of a term.
func wasGivenUp(m *state.Map, sg *state.Group, term uint64) bool {
	return term < sg.SetBack && term != sg.DisputedTerm || term < state.RescueFloor(len(m.Rescues))
}

// checkHistory is checkSuccessor for the primary's log.
func (g *group) checkHistory(data *objstore.Group, term uint64, theirs *history) error {
	return g.checkSuccessor(data, term, func(flushed objstore.Number) bool {
		by, settled := g.settledBy(flushed)
		return includes(theirs, flushed) || settled && includes(theirs, by)
	})
}

// checkObject is checkSuccessor for an object that is to become u, or to go if that is nil. A
// primary may have the right log, and still have forgotten objects. mu is held.
func (g *group) checkObject(f *wire.Frame, key objstore.Key, u *objstore.Unit) error {
	invariant.Held(&g.mu)
	data, lags, unsure := g.local.data, g.e.lagsBehind(f.Data), false
	err := g.checkSuccessor(data, f.Term, func(flushed objstore.Number) bool {
		ours := data.VersionOf(key)
		if _, settled := g.settledBy(flushed); settled || ours.Term == 0 || ours.Term > flushed.Term || ours.LSN > flushed.LSN || data.ObjectDamaged(key) {
			return true
		}
		if u != nil {
			return u.Version.LSN >= ours.LSN
		}
		layers, err := data.Layers(key)
		needed := slices.ContainsFunc(layers, func(layer objstore.VidGen) bool { return g.isPermanent(key, layer) })
		unsure = needed && lags || err != nil && !errors.Is(err, objstore.ErrDamaged) && !data.ObjectDamaged(key)
		return unsure || !needed
	})
	if unsure {
		return errLater
	}
	return err
}

// mapIndex is the data of KindCopyDrop. By an older map than ours, the object's VDI may be alive.
func (e *Engine) mapIndex() []byte {
	return binary.LittleEndian.AppendUint64(nil, e.agreed().Index)
}

// lagsBehind reports whether our map is older than that of another node's mapIndex.
func (e *Engine) lagsBehind(index []byte) bool {
	return len(index) == 8 && e.agreed().Index < binary.LittleEndian.Uint64(index)
}

// isPermanent reports whether no entry can have deleted an object with this layer: its VDI lives,
// and has never left the group.
func (g *group) isPermanent(key objstore.Key, layer objstore.VidGen) bool {
	m := g.e.agreed()
	v := m.VDI(layer.Vid)
	return v != nil && v.Gen == layer.Gen && !v.Dead() && v.Size > uint64(key.Index())*objstore.ObjectSize &&
		v.Arrived == 0 && len(m.PoolsOf(v)) == 1 && m.GroupFor(v, key.Index()) == g.id
}

// dispute has the next round tell raft.
func (p *proposer) dispute(sg *state.Group, flushed objstore.Number) {
	p.mu.Lock()
	p.disputes = append(p.disputes, state.SetChange{Group: sg.ID, Term: sg.Term, To: state.NoNode, Dispute: flushed.Term})
	p.mu.Unlock()
	p.poke()
}

func (p *proposer) proposeDisputes() {
	p.mu.Lock()
	list := p.disputes
	p.disputes = nil
	p.mu.Unlock()
	for some := range slices.Chunk(list, changesMax) {
		p.e.log.Error("this node has flushed writes that the current copies lack; keeping them, and pausing what depends on them",
			"groups", len(some), "first", some[0].Group, "next", "see `sheep status`")
		p.propose(&state.Command{Sync: &state.SyncChange{By: p.e.self(), Changes: some}})
	}
}

// disputed reports whether the whole group waits because of a dispute. mu is held.
func (g *group) disputed() bool {
	return g.agree != nil && len(g.agree.Disputed) > 0 && !g.agree.Narrowed()
}

// showHistory lets the other copies of a disputed group check it too. One of them may have more
// than the first that objected, and a force continues with the longest. mu is held.
func (t *takingOver) showHistory(l *leading, now time.Time, b *wire.Batch) {
	invariant.Held(&l.mu)
	if !l.disputed() || now.Sub(t.shown) < lostPause {
		return
	}
	t.shown = now
	for _, c := range l.agree.Old {
		if m := l.e.agreed(); m.InService(m.Current(c.Node)) && !slices.Contains(l.agree.Disputed, c.Node) {
			p := l.e.peer(c.Node)
			p.ensure()
			h := wire.Header{Kind: wire.KindSyncStart, Flags: flagHistory, Group: uint32(l.id), Term: l.term, From: l.e.self().Inc, To: m.Current(c.Node).Inc}
			p.call(&h, historyOf(l.local.data).Append(nil), nil, nil, callLimit, func(*wire.Frame, *wire.Batch) {}, b)
		}
	}
}

// shownHistory is what a primary answers to an offer; nil: it cannot tell yet.
func (g *group) shownHistory() *history {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.leading.serves() || g.leading != nil && g.disputed() {
		return historyOf(g.local.data)
	}
	return nil
}

// takeDisputing continues with the outdated copy for which a force has decided, if the node has a
// current one on another drive. mu is held.
func (g *group) takeDisputing(b *wire.Batch) {
	invariant.Held(&g.mu)
	sg := g.agree
	if sg.DisputedTerm == 0 || len(sg.Disputed) > 0 || len(g.outdated) == 0 || !isMember(sg.InSync, g.e.self()) {
		return
	}
	if !g.open() || g.local.data.Last().Term >= sg.SetBack { // our copy has served since the force
		return
	}
	i := slices.IndexFunc(g.outdated, func(c *outdatedCopy) bool {
		flushed := c.data.Flushed()
		return flushed.Term == sg.DisputedTerm && !includes(historyOf(g.local.data), flushed) && !c.gone()
	})
	if i >= 0 {
		g.stepDown(b)
		g.drop("that a forced recovery gave up")
		g.e.cfg.SetStore(g.id, g.outdated[i].store)
	}
}
