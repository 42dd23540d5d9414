package replica

import (
	"context"
	"errors"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/numbering"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// rival is a disputing copy, as the primary reads it. It takes no entries while the dispute lasts.
type rival struct {
	offer   // its Token is 0 unless the copy is outdated on its node
	flushed objstore.Number
	at      *member // nil: it is on a drive of ours
	flags   uint8   // for questions about it
}

var errNoRival = errors.New("the node cannot read its disputing copy")

// ownRival returns this node's disputing copy, or nil. A member's own copy does not count, because
// the group cannot serve without changing it. mu is held.
func (g *group) ownRival() *rival {
	invariant.Held(&g.mu)
	copies := g.outdated
	if !isMember(g.agree.InSync, g.e.self()) && g.needed(g.node()) && g.open() {
		copies = append(slices.Clip(g.outdated), &outdatedCopy{store: g.local.store, data: g.local.data, pos: positionOf(g.local.data)})
	}
	var best *rival
	for _, c := range copies {
		flushed := c.data.Flushed()
		if g.disputes(g.agree, flushed) && !c.gone() && (best == nil || numbering.Newer(wire.Number(flushed), wire.Number(best.flushed))) {
			best = &rival{offer: offer{Offer: wire.Offer{Node: uint32(g.node()), Token: c.token, Position: *c.pos}, own: c}, flushed: flushed}
		}
	}
	return best
}

// tellRival answers flagRival with an Offer, and with the last flushed entry as its data.
func (g *group) tellRival(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.agree == nil || g.agree.Term != f.Term || f.To != g.e.self().Inc {
		g.deny(c, f, wire.StatusBehind, nil, b)
		return
	}
	r := g.ownRival()
	if r == nil {
		g.deny(c, f, wire.StatusGone, nil, b)
		return
	}
	h, flushed := wire.Header{Kind: f.Kind | wire.KindAnswer, ID: f.ID, Group: f.Group, Term: f.Term}, history{Last: wire.Number(r.flushed)}
	c.Send(&h, r.Offer.Append(nil), flushed.Append(nil), nil)
	b.Flush(c)
}

// findRival asks a node for its disputing copy.
func (s *settler) findRival(ctx context.Context, node state.NodeID) (*rival, error) {
	if node == s.e.self().Node {
		return s.t.ownRival()
	}
	r := &rival{at: s.t.outsider(s.e.agreed().Current(node))}
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	if err := r.at.peer().connect(ctx); err != nil {
		return nil, err
	}
	a, err := s.t.ask(ctx, r.at, wire.KindSyncStart, flagRival)
	if a.Status == wire.StatusGone {
		return nil, errNoRival
	} else if err != nil {
		return nil, err
	}
	var flushed history
	if err := errors.Join(r.Offer.Parse(a.Meta), flushed.Parse(a.Data)); err != nil {
		return nil, err
	}
	if r.flushed = objstore.Number(flushed.Last); r.Token != 0 {
		r.at.Inc, r.flags = r.Token, flagOutdated
	}
	return r, nil
}

// confirm returns nil if the node still has the same copy. After its drive has failed, the answers
// may have come from an empty one.
func (s *settler) confirm(ctx context.Context, r *rival) error {
	now, err := s.findRival(ctx, state.NodeID(r.Node))
	if err == nil && (now.Token != r.Token || now.flushed != r.flushed) {
		return errLater
	}
	return err
}

// versions lists its objects. A damaged one has the zero version.
func (r *rival) versions(ctx context.Context, t *Tenure) (map[objstore.Key]wire.Number, error) {
	if r.at != nil {
		return t.listOf(ctx, r.at, r.flags)
	}
	own, err := versions(r.own.data, true)
	list := map[objstore.Key]wire.Number{}
	for key, v := range own {
		list[key] = wire.Number(v)
	}
	return list, err
}

// pair describes an object on both sides.
func (s *settler) pair(ctx context.Context, r *rival, key objstore.Key, since uint64) (*objectPair, error) {
	here, _, err := s.t.object(ctx, key)
	if err != nil {
		return nil, err
	}
	var theirs object = s.t.objectOn(ctx, r.at, key, r.flags)
	if r.at == nil {
		theirs = r.object(ctx, s.t, key)
	}
	p := &objectPair{key: key, since: since, flushed: r.flushed.LSN,
		ours: s.t.older(here, 0, false), theirs: s.t.older(theirs, 0, false)}
	if err := errors.Join(p.ours.describe(s.e.layers(copyPart)), p.theirs.describe(s.e.layers(copyPart))); err != nil {
		return nil, err
	}
	if here.data.ObjectDamaged(key) {
		if err := s.t.healer().replaceLost(key, nil, forCopy); err != nil {
			return nil, err
		}
		p.ours.described = false
	}
	return p, p.ours.describe(s.e.layers(copyPart))
}
