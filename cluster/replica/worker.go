package replica

import (
	"context"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Checks, scrubs and repairs know the primary only by its Tenure, as the jobs in other packages do.
// They also read the other copies, and this file has what they need for that. Tenure.object,
// Tenure.pause, Tenure.listOf and Tenure.restore are shared with resyncs.

// worker is what each of them begins with.
type worker struct {
	t  *Tenure
	e  *Engine
	id state.GroupID
}

func (t *Tenure) worker() worker { return worker{t, t.l.e, t.l.id} }

// healer repairs the group during this tenure.
func (t *Tenure) healer() *healer { return &t.l.healer }

// ended says that the tenure is over. Unlike State.Serves, it tells that from a takeover.
func (v View) ended() bool { return v.l.ended() }

// takesOver says that the members are being made equal.
func (v View) takesOver() bool { return v.l.takesOver() }

// isWhole says that the primary's copy is as its log says.
func (v View) isWhole() bool { return v.l.local.state == whole }

// members are the other members of the in-sync set.
func (v View) members() []*member { return v.l.inSyncMembers() }

// isAlone says that no other node is in sync, or is being brought up to date.
func (v View) isAlone() bool { return len(v.l.members) == 0 }

// position describes the primary's copy.
func (v View) position() *wire.Position { return v.l.where() }

// isChanging reports whether an entry for one of these blocks is not committed yet (R16).
func (v View) isChanging(key objstore.Key, first, count int) bool {
	return v.l.uncommitted(key, first, count, 0) != 0
}

// mayAnswer reports whether the bytes that a read has got from a copy, since an entry, still count.
func (v View) mayAnswer(r *wire.Request, data *objstore.Group, since uint64) bool {
	first, count := blocksOf(&r.IO)
	same := v.Serves && v.Data == data
	return same && v.l.uncommitted(objstore.Key(r.IO.Key), first, count, since) == 0 && !v.l.collectible(r)
}

// expectsFiles reports whether requests for lost objects wait for an older copy.
func (v View) expectsFiles() bool { return v.l.expectsFiles() }

// mayHaveSent reports whether a resync under way may have left its replica an object as we have it.
func (v View) mayHaveSent(key objstore.Key) bool {
	for _, m := range v.l.members {
		if m.joiner == nil {
			continue
		}
		if _, pending := m.joiner.pending[key]; !m.joiner.listed || !pending {
			return true
		}
	}
	return false
}

// awaitCommit waits until an object's entries are committed, as far as they can be for now.
func (t *Tenure) awaitCommit(ctx context.Context, key objstore.Key) error {
	var last uint64
	t.Inspect(func(v View) { last = v.l.uncommitted(key, 0, objstore.BlocksPerObject, 0) })
	return t.l.waitCommitted(ctx, last)
}

// numberEmpty numbers an empty entry if we serve, and returns the members that get it.
func (t *Tenure) numberEmpty() (members []*member) {
	var b wire.Batch
	defer b.End()
	t.Inspect(func(v View) {
		if v.Serves {
			members = v.members()
			en := getEntry()
			en.Kind = objstore.KindNoop
			v.l.number(en, nil, &b)
		}
	})
	return members
}

// readChain reads blocks from the primary's copy as a VDI sees them.
func (t *Tenure) readChain(data *objstore.Group, key objstore.Key, chain []objstore.VidGen, first int, dst []byte) error {
	return t.l.readBlocks(t.l.e.ctx, data, key, chain, first, dst, nil)
}

// outsider is a node that is not in the set, and has a copy that we want to read.
func (t *Tenure) outsider(who state.Member) *member { return t.l.newMember(who, true) }

// ask puts a question without a body to a node, and waits for its answer.
func (t *Tenure) ask(ctx context.Context, m *member, kind wire.Kind, flags uint8) (wire.Frame, error) {
	return t.l.ask(ctx, m, kind, flags, nil, nil, nil)
}

// objectOn is an object on another node. The flags go with every question.
func (t *Tenure) objectOn(ctx context.Context, m *member, key objstore.Key, flags uint8) *objectThere {
	return &objectThere{ctx: ctx, l: t.l, m: m, key: key, flags: flags}
}

// older treats an object as one of a copy that is not in sync.
func (t *Tenure) older(o object, common uint64, disowned bool) *olderObject {
	return &olderObject{object: o, g: t.l.group, common: common, disowned: disowned}
}

// isHome reports whether the group serves a VDI's objects (R25).
func (t *Tenure) isHome(m *state.Map, d *state.VDI) bool { return t.l.isHome(m, d) }

// ownRival returns this node's disputing copy.
func (t *Tenure) ownRival() (r *rival, err error) {
	t.Inspect(func(v View) {
		if v.ended() {
			err = errNotPrimary
		} else if r = v.l.ownRival(); r == nil {
			err = errNoRival
		}
	})
	return r, err
}
