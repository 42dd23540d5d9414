package replica

import (
	"cmp"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/cluster/events"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// A copy for which this node has no more use is outdated: the group has moved to other nodes, or to
// another drive of this one. The node offers it to the group's primary, which repairs from it what
// it can (offer.go), and deletes it only then (R34).
//
// Nothing of this is stored. After a restart the copy is found again: as one that the map does not
// need, or as a second one.

const (
	offersMax     = 16 // under way at once
	offerPause    = 50 * time.Millisecond
	offerPauseMax = 2 * time.Second

	// flagOutdated asks about the outdated copy whose token is in To.
	flagOutdated = 8
)

// outdatedCopy takes no entries.
type outdatedCopy struct {
	store *objstore.Store
	data  *objstore.Group
	token uint64
	pos   *wire.Position // before it was marked as a mixture
	which string         // describes such copies for the event log
	// formerOf is the copy whose former files these are (R35); nil for a copy of the whole group.
	formerOf *objstore.Group
}

// offering lists the groups that have outdated copies.
type offering struct {
	wake chan struct{}

	mu     sync.Mutex // after group.mu
	groups []*group
}

// Outdated takes a drive's copy of a group, which must never serve again: the node has a better one
// on another drive, or needs none. which describes such copies for the event log.
func (e *Engine) Outdated(id state.GroupID, s *objstore.Store, which string) error {
	g := e.group(id)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.local.store == s || g.hasOutdated(s) || !s.Holds(objstore.GroupID(id)) {
		return nil
	}
	data := s.Group(objstore.GroupID(id))
	pos := positionOf(data)
	if err := data.SetSyncing(); err != nil { // so a restart prefers the other copy
		return err
	}
	g.addOutdated(&outdatedCopy{store: s, data: data, pos: pos, which: which})
	return nil
}

// outdate lets go of our copy, which is deleted when the primary has no use for it. mu is held.
func (g *group) outdate(which string) {
	invariant.Held(&g.mu)
	c := &g.local
	if g.log.last == 0 || c.state == ending {
		g.drop(which) // it is empty, or has just been copied from the primary
		return
	}
	old := &outdatedCopy{store: c.store, data: c.data, pos: positionOf(c.data), which: which}
	g.forget()
	g.addOutdated(old)
}

// offerFormer offers the files of our copy that are back after a write-off. mu is held.
func (g *group) offerFormer() {
	former := g.local.data.Former()
	if former != nil && !slices.ContainsFunc(g.outdated, func(c *outdatedCopy) bool { return c.data == former }) {
		g.addOutdated(&outdatedCopy{store: g.local.store, data: former, pos: positionOf(former), formerOf: g.local.data})
	}
}

// addOutdated has a copy offered. mu is held.
func (g *group) addOutdated(c *outdatedCopy) {
	invariant.Held(&g.mu)
	c.token = rand.Uint64()
	g.outdated = append(g.outdated, c)
	o := &g.e.offering
	o.mu.Lock()
	o.groups = append(o.groups, g)
	o.mu.Unlock()
	select {
	case o.wake <- struct{}{}:
	default:
	}
}

// hasOutdated reports whether a drive has an outdated copy of the group. mu is held.
func (g *group) hasOutdated(s *objstore.Store) bool {
	return slices.ContainsFunc(g.outdated, func(c *outdatedCopy) bool { return c.store == s && c.formerOf == nil })
}

// forgetOutdated ends the offer of a drive's copy. mu is held.
func (g *group) forgetOutdated(s *objstore.Store) {
	g.outdated = slices.DeleteFunc(g.outdated, func(c *outdatedCopy) bool { return c.store == s && c.formerOf == nil })
}

// admitReader is admit for a question that changes nothing, and returns the copy that it is about.
// mu is held.
func (g *group) admitReader(f *wire.Frame, b *wire.Batch) (*objectHere, wire.Status) {
	invariant.Held(&g.mu)
	if f.Flags&flagOutdated == 0 {
		s := g.admit(f, b)
		return &objectHere{store: g.local.store, data: g.local.data}, s
	}
	for _, c := range g.outdated {
		if c.token == f.To {
			return &objectHere{store: c.store, data: c.data}, wire.StatusOK
		}
	}
	return &objectHere{}, wire.StatusBehind
}

// offerOutdated is the goroutine that offers outdated copies until they are gone.
func (e *Engine) offerOutdated() {
	o := &e.offering
	var again <-chan time.Time
	for pause := offerPause; ; {
		select {
		case <-e.ctx.Done():
			return
		case <-o.wake:
			pause = offerPause
		case <-again:
			pause = min(2*pause, offerPauseMax)
		}
		if again = nil; e.offerAll() {
			again = time.After(pause)
		}
	}
}

// offerAll offers one copy of each group, and reports whether any is left.
func (e *Engine) offerAll() bool {
	o := &e.offering
	o.mu.Lock()
	list := o.groups
	o.groups = nil
	o.mu.Unlock()
	slices.SortFunc(list, func(a, b *group) int { return int(a.id) - int(b.id) })
	var offers errgroup.Group
	offers.SetLimit(offersMax)
	for _, g := range slices.Compact(list) {
		offers.Go(func() error {
			if g.offerOne() {
				o.mu.Lock()
				defer o.mu.Unlock()
				o.groups = append(o.groups, g)
			}
			return nil
		})
	}
	offers.Wait()
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.groups) > 0
}

// offerOne offers the group's first outdated copy, deletes it if the primary is done with it, and
// reports whether any is left.
func (g *group) offerOne() (left bool) {
	g.mu.Lock()
	if len(g.outdated) == 0 {
		g.mu.Unlock()
		return false
	}
	c := g.outdated[0]
	g.mu.Unlock()
	var err error
	if !c.gone() {
		err = g.offer(c)
	}
	if err == nil && c.formerOf != nil && !c.gone() {
		err = c.formerOf.DropFormer()
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case !slices.Contains(g.outdated, c): // a resync has begun with it
	case c.gone(), err == nil && c.formerOf != nil:
		g.outdated = slices.DeleteFunc(g.outdated, func(o *outdatedCopy) bool { return o == c })
	case err == nil:
		g.dropOutdated(c)
	case !errors.Is(err, errLater) && g.e.ctx.Err() == nil:
		g.e.log.sparsely("keeping outdated copies until their primaries have examined them", g.node(), g.id, err)
	}
	return len(g.outdated) > 0
}

// gone reports whether the copy's drive has failed, or the copy went with its pool.
func (c *outdatedCopy) gone() bool {
	return c.data.Objects(math.MaxUint64, func(objstore.ObjectInfo) bool { return false }) != nil
}

// dropOutdated deletes a copy. mu is held.
func (g *group) dropOutdated(c *outdatedCopy) {
	if err := c.store.DropGroup(objstore.GroupID(g.id)); err != nil {
		g.e.log.sparsely("cannot delete outdated copies", g.node(), g.id, err)
		return
	}
	g.forgetOutdated(c.store)
	g.e.cfg.Events.Count(events.Cleanup, "deleted its copies of placement groups "+c.which, 1)
}

// offer returns nil if the group needs nothing of a copy.
func (g *group) offer(c *outdatedCopy) error {
	m, self := g.e.agreed(), g.e.self()
	sg := m.Group(g.id)
	switch {
	case sg == nil || sg.Primary.Node == state.NoNode || self.Node == state.NoNode:
		return errLater
	case sg.Primary.Node == self.Node:
		theirs, err := g.answerOffer(&offer{Offer: wire.Offer{Node: uint32(self.Node), Token: c.token, Position: *c.pos}, own: c})
		return cmp.Or(g.checkOutdated(c, theirs), err)
	}
	p := g.e.peer(sg.Primary.Node)
	if err := p.connect(g.e.ctx); err != nil {
		return err
	}
	o := wire.Offer{Node: uint32(self.Node), Token: c.token, Position: *c.pos}
	h := wire.Header{Kind: wire.KindOffer, Group: uint32(g.id), Term: sg.Term, From: self.Inc, To: sg.Primary.Inc}
	var b wire.Batch
	q := p.ask(h, o.Append(nil), nil, nil, &b)
	b.End()
	a, err := q.answer(g.e.ctx)
	if a.Status == wire.StatusBusy {
		err = errLater
	}
	var theirs history
	if a.Flags&flagHistory == 0 {
		return err
	} else if err := theirs.Parse(a.Meta); err != nil {
		return err
	}
	return cmp.Or(g.checkOutdated(c, &theirs), err)
}

// checkOutdated is checkHistory for an outdated copy. theirs is nil if the primary has shown none.
func (g *group) checkOutdated(c *outdatedCopy, theirs *history) error {
	if theirs == nil {
		return nil
	}
	return g.checkHistory(c.data, theirs.Last.Term, theirs)
}
