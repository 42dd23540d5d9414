package replica

import (
	"context"
	"errors"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/numbering"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// The primary's end of an offer (outdated.go). A group that has all its copies, none of them with
// known damage, needs nothing: the resync that completed it has verified what it copied. Otherwise
// the primary reads its own copy, and repairs the bad blocks from the outdated one.

// offerPasses is how often an object is examined before the offer has to be repeated.
const offerPasses = 3

// offer is an outdated copy that the primary examines.
type offer struct {
	wire.Offer
	own *outdatedCopy // nil: it is on another node

	// Guarded by the group's mu.
	done bool
	err  error
}

// offered takes an offer from another node.
func (e *Engine) offered(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	o, m := new(offer), e.agreed()
	if o.Parse(f.Meta) != nil {
		e.answer(c, f, wire.StatusInvalid, nil, b)
		return
	}
	// The node goes by a term under which it is not needed. We must know that term too.
	if sg := m.Group(state.GroupID(f.Group)); sg == nil || sg.Term < f.Term || f.To != e.self().Inc || m.Node(state.NodeID(o.Node)) == nil {
		e.answer(c, f, wire.StatusBusy, nil, b)
		return
	}
	h := wire.Header{Kind: f.Kind | wire.KindAnswer, ID: f.ID, Group: f.Group, Term: f.Term}
	e.wg.Go(func() {
		var meta []byte
		ours, err := e.group(state.GroupID(h.Group)).answerOffer(o)
		if ours != nil {
			h.Flags, meta = flagHistory, ours.Append(nil)
		}
		if errors.Is(err, errLater) {
			h.Status = wire.StatusBusy
		} else if err != nil {
			h.Status, h.Flags, meta = wire.StatusFailed, 0, []byte(err.Error())
		}
		c.Send(&h, meta, nil, nil)
		c.Flush()
	})
}

// answerOffer is takeOffer with the history that the outdated copy has to check (R40).
func (g *group) answerOffer(o *offer) (*history, error) {
	ours := g.shownHistory()
	if ours == nil {
		return nil, errLater
	}
	return ours, g.takeOffer(o)
}

// takeOffer returns nil if the group needs nothing more of an outdated copy. An examination takes
// long, so it continues after errLater, and a later offer of the same copy gets its result.
func (g *group) takeOffer(o *offer) error {
	l := g.served()
	if l == nil || !g.e.cfg.Leased() {
		return errLater
	}
	return l.healer.take(o)
}

// take is takeOffer for a primary that serves.
func (h *healer) take(o *offer) error {
	if known, err := h.offerResult(o); known {
		return err
	}
	if flawless, err := h.isFlawless(); flawless || err != nil {
		return err
	}
	h.t.Inspect(func(View) {
		if h.offers == nil {
			h.offers = map[uint32]*offer{}
		}
		if h.offers[o.Node] != nil {
			return
		}
		h.offers[o.Node] = o
		h.e.wg.Go(func() {
			err := h.examine(h.e.ctx, o)
			h.t.Inspect(func(View) { o.done, o.err = true, err })
		})
	})
	return errLater
}

// offerResult hands out what has become of the node's last offer, once.
func (h *healer) offerResult(o *offer) (known bool, err error) {
	h.t.Inspect(func(View) {
		switch last := h.offers[o.Node]; {
		case last == nil:
		case !last.done:
			known, err = true, errLater
		default:
			delete(h.offers, o.Node)
			known, err = last.Token == o.Token, last.err
		}
	})
	return known, err
}

// isFlawless reports whether the group has all its copies, and none knows of damage. It returns
// errLater while one of them has not listed its files.
func (h *healer) isFlawless() (bool, error) {
	var began State
	var members []*member
	var complete, listed bool
	h.t.Inspect(func(v View) {
		began, members = v.State, v.members()
		pool := v.Map.Pool(h.id.Pool())
		hasAll := pool != nil && len(members)+1 >= pool.Copies && !slices.ContainsFunc(members, (*member).suspected)
		complete = v.Serves && hasAll && h.repaired <= v.Durable
		listed = complete && v.Store.Listed() // before hasFlaws, which tells its result
	})
	if !complete || h.e.hasFlaws(h.id, began.Data) {
		return false, nil
	}
	for _, m := range members {
		a, err := h.t.ask(h.e.ctx, m, wire.KindFlaws, 0)
		if err != nil || a.Flags&^flagListing != 0 {
			return false, nil
		}
		listed = listed && a.Flags == 0
	}
	if !listed {
		return false, errLater
	}
	now := h.t.State()
	return now.Serves && now.Term == began.Term, nil
}

// Flags of an answer to KindFlaws.
const (
	flagFlawed  = 1
	flagListing = 2
)

// hasFlaws reports whether our copy has bad blocks or lost tables, as far as that is known.
func (e *Engine) hasFlaws(id state.GroupID, data *objstore.Group) bool {
	for _, u := range data.UsedAll {
		if u.Bad > 0 {
			return true
		}
	}
	return data.Damaged() || data.Used(objstore.RecordVid).Bad > 0 || e.damage.concerns(id)
}

// tellFlaws answers KindFlaws.
func (g *group) tellFlaws(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	g.mu.Lock()
	defer g.mu.Unlock()
	h := wire.Header{Kind: f.Kind | wire.KindAnswer, Status: g.admit(f, b), ID: f.ID, Group: f.Group, Term: f.Term}
	if h.Status == wire.StatusOK && !g.local.store.Listed() {
		h.Flags = flagListing
	}
	if h.Status == wire.StatusOK && (g.e.hasFlaws(g.id, g.local.data) || g.local.store.Err() != nil) {
		h.Flags = flagFlawed
	}
	c.Send(&h, nil, nil, nil)
	b.Flush(c)
}

// examine repairs from an outdated copy all that it can, and makes that durable.
func (h *healer) examine(ctx context.Context, o *offer) error {
	select {
	case h.e.examiners <- struct{}{}:
		defer func() { <-h.e.examiners }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	var data *objstore.Group
	var mine *wire.Position
	h.t.Inspect(func(v View) {
		if v.Serves {
			data, mine = v.Data, v.position()
		}
	})
	if mine == nil {
		return errLater
	}
	var keys []objstore.Key
	if err := data.Objects(0, func(o objstore.ObjectInfo) bool { keys = append(keys, o.Key); return true }); err != nil {
		return err
	}
	common := o.commonWith(mine)
	for _, key := range keys {
		old := h.t.older(o.object(ctx, h.t, key), common, o.disowned())
		if err := h.examineObject(ctx, key, old, mine); err != nil {
			return err
		}
	}
	return h.t.Flush(ctx)
}

// commonWith is the last entry that both copies have; 0: not known.
func (o *offer) commonWith(mine *wire.Position) uint64 {
	if o.Position.Syncing {
		return 0
	}
	return numbering.LastCommon(mine.Terms, mine.Last.LSN, o.Position.Terms, o.Position.Last.LSN)
}

// disowned is objstore.Group.Disowned for the outdated copy.
func (o *offer) disowned() bool {
	return len(o.Position.Terms) > 0 && o.Position.Terms[0] == wire.Number{}
}

// object is one object of the outdated copy.
func (o *offer) object(ctx context.Context, t *Tenure, key objstore.Key) object {
	if o.own != nil {
		return &objectHere{key: key, store: o.own.store, data: o.own.data}
	}
	m := t.outsider(state.Member{Node: state.NodeID(o.Node), Inc: o.Token})
	return t.objectOn(ctx, m, key, flagOutdated)
}

// examineObject reads an object until a pass has repaired nothing, and sets aside what the older
// copy has of the blocks that are bad then. mine is nil in a resync, which knows old.common, and
// leaves the replica its layers that have not changed since.
func (h *healer) examineObject(ctx context.Context, key objstore.Key, old *olderObject, mine *wire.Position) error {
	r := h.e.layers(checkPart)
	if mine == nil && old.untouched() {
		r.Since = old.common
	}
	for range offerPasses {
		bad, err := h.readAll(ctx, key, r)
		lost := errors.Is(err, objstore.ErrDamaged)
		if !lost && (err != nil || len(bad) == 0) {
			return err
		}
		if mine != nil {
			if err := h.reach(ctx, old, mine); err != nil || old.unit == nil {
				return err
			}
		}
		if lost {
			if err := h.replaceLost(key, old, forCopy); err != nil {
				return err
			}
			continue
		}
		repaired := 0
		err = byLayer(bad, func(vid objstore.Vid, blocks []uint16) error {
			n, err := h.repairFromOlder(ctx, key, old, vid, blocks)
			repaired += n
			return err
		})
		if err != nil {
			return err
		}
		if repaired == 0 {
			return byLayer(bad, func(vid objstore.Vid, blocks []uint16) error { return h.setAside(ctx, key, old, vid, blocks) })
		}
	}
	return errLater
}

// byLayer calls f for each layer of a list of readAll.
func byLayer(bad []blockID, f func(objstore.Vid, []uint16) error) error {
	for len(bad) > 0 {
		vid := bad[0].vid
		var blocks []uint16
		for ; len(bad) > 0 && bad[0].vid == vid; bad = bad[1:] {
			blocks = append(blocks, uint16(bad[0].block))
		}
		if err := f(vid, blocks); err != nil {
			return err
		}
	}
	return nil
}

// reach describes an object of the outdated copy. Its version counts also where the copy's log does
// not, as in a mixture, unless the copy is of another history (L3).
func (h *healer) reach(ctx context.Context, old *olderObject, mine *wire.Position) error {
	if there, ok := old.object.(*objectThere); ok {
		if err := there.m.peer().connect(ctx); err != nil {
			return err
		}
	}
	if err := old.describe(h.e.layers(copyPart)); err != nil || old.unit == nil || old.disowned {
		return err
	}
	old.common = max(old.common, inLog(mine, wire.Number(old.unit.Version)))
	return nil
}

// readAll lists the bad blocks of an object of ours, by layer. It keeps the pace of resyncs.
func (h *healer) readAll(ctx context.Context, key objstore.Key, r objstore.Range) (all []blockID, err error) {
	for {
		here, _, err := h.t.object(ctx, key)
		if err != nil {
			return nil, err
		}
		bad, u, more, err := here.check(r)
		if err == nil {
			err = h.e.payCopy(ctx, int(presentBytes(u)))
		}
		if all = slices.Concat(all, bad); err != nil || !more {
			return all, err
		}
		r = behind(r, u)
	}
}
