package erasure

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/stall"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/stripe"
)

// While a group lacks copies, a forced recovery may continue with an older one (R21), which still
// points into stripes that have died since. This file decides which dead stripes such a copy may
// need (E4). Their shards stay until the group has all its copies again.
//
// What a primary has learned here ends with its tenure. Its successor only keeps more shards.

// releasedFor is how long a released stripe is remembered at least. The sweep needs seconds.
const releasedFor = 10 * time.Minute

// olderCopies is what a primary knows beyond the cluster map. group.mu guards it.
type olderCopies struct {
	absent map[state.NodeID]absence
	// The stripes that no older copy needs. A name moves from the first set to the second, and is
	// then forgotten.
	released [2]map[stripe.Name]bool
	aged     time.Time
}

// absence says that an incarnation had ended before this tenure began a stripe.
type absence struct {
	inc   uint64
	first stripe.Name
}

// hasOlderCopies reports whether a forced recovery could continue with an older copy. It is also
// true while the group and the engine go by different maps.
func hasOlderCopies(now replica.State) bool {
	return now.Group != now.Map.Group(now.Group.ID) || len(now.Group.Old) > 0 && !now.Map.HasAllCopies(now.Group)
}

// noteStripe is called before a new stripe gets its record.
func (o *olderCopies) noteStripe(now replica.State, name stripe.Name) {
	for _, c := range now.Group.Old {
		if n := now.Map.Node(c.Node); n != nil && n.Ended && o.absent[c.Node].inc != n.Inc {
			if o.absent == nil {
				o.absent = map[state.NodeID]absence{}
			}
			o.absent[c.Node] = absence{n.Inc, name}
		}
	}
}

// missed reports whether a stripe was made after the node of an older copy had ended, and the node
// has not started since. A node that has may have got the stripe's record from a resync.
func (o *olderCopies) missed(m *state.Map, c state.OldCopy, name stripe.Name) bool {
	a, ok := o.absent[c.Node]
	return ok && m.Current(c.Node).Inc == a.inc && name.Term >= a.first.Term && name.N >= a.first.N
}

func (o *olderCopies) release(name stripe.Name) {
	if o.released[0] == nil {
		o.released[0] = map[stripe.Name]bool{}
	}
	o.released[0][name] = true
}

// age bounds the memory for released stripes.
func (o *olderCopies) age(now time.Time) {
	if now.Sub(o.aged) >= releasedFor {
		o.released, o.aged = [2]map[stripe.Name]bool{nil, o.released[0]}, now
	}
}

// mayName reports whether an older copy may point into a stripe from a layer that a VDI reads,
// provided that its family lives.
func (o *olderCopies) mayName(now replica.State, name stripe.Name) bool {
	if !hasOlderCopies(now) || o.released[0][name] || o.released[1][name] {
		return false
	}
	return now.Group != now.Map.Group(now.Group.ID) ||
		slices.ContainsFunc(now.Group.Old, func(c state.OldCopy) bool { return !o.missed(now.Map, c, name) })
}

// need reports whether the shards of a stripe have to outlast its record.
func (o *olderCopies) need(now replica.State, name stripe.Name) bool {
	return o.mayName(now, name) && now.Map.FamilyLives(objstore.Key(name.Key).Root())
}

// spareForOlderCopies takes the stripes out of names that an older copy may need. It returns
// errSweepWaits if there were any.
func (pg *group) spareForOlderCopies(now replica.State, names map[stripe.Name]bool) (waits error) {
	pg.mu.Lock()
	defer pg.mu.Unlock()
	lives := map[objstore.Vid]bool{}
	for name := range names {
		if !pg.older.mayName(now, name) {
			continue
		}
		root := objstore.Key(name.Key).Root()
		if _, known := lives[root]; !known {
			lives[root] = now.Map.FamilyLives(root)
		}
		if lives[root] {
			delete(names, name)
			waits = errSweepWaits
		}
	}
	return waits
}

// disputeTime is how long a node that has returned gets to check the group's history (R40).
const disputeTime = 30 * time.Second

// spareForDisputes returns an error for a stripe that this primary has not seen die, if an
// older copy may yet dispute the group. A set that has resumed may only have forgotten its record.
func spareForDisputes(now replica.State, name stripe.Name) (waits error) {
	if now.Group.Resumes == 0 || !now.Map.FamilyLives(objstore.Key(name.Key).Root()) {
		return nil
	}
	givenUp := max(now.Group.SetBack, state.RescueFloor(len(now.Map.Rescues)))
	knewIt := func(c state.OldCopy) bool { return c.Term >= max(name.Term, givenUp) }
	checks := func(n *state.Node) bool {
		return n.Unchecked != nil && time.Since(n.Unchecked.Since).Abs() < disputeTime
	}
	switch {
	case slices.ContainsFunc(now.Group.Old, knewIt), len(now.Group.Disputed) > 0:
		return errSweepWaits
	case slices.ContainsFunc(now.Map.Nodes, checks):
		return stall.For(health.ForTurn, errors.New("a node that has returned is checking its copies"))
	}
	return nil
}

// errBadBlocksWait says that unnamed shards stay, because they may hold an object's bad blocks.
var errBadBlocksWait = stall.For(health.ForCopies, errors.New("an object has bad blocks"))

// spareForBadBlocks returns errBadBlocksWait if an object has blocks that are marked as bad. It may
// have been written off (R35), and a drive that the map has forgotten may return with its records.
func spareForBadBlocks(data *objstore.Group, key objstore.Key) (waits error) {
	err := eachLayer(data, key, 0, func(v *objstore.UnitVersion) bool {
		if slices.ContainsFunc(v.Blocks, func(b objstore.UnitBlock) bool { return b.State == objstore.Bad }) {
			waits = errBadBlocksWait
		}
		return waits == nil
	})
	return cmp.Or(err, waits)
}

// Dropping releases the stripes of an object of which every block is in a layer that no VDI reads
// any more, such as those of a deleted clone. A stripe that has lost a block is not released,
// because an older copy may have that block in a layer that lives.
func (pg *group) Dropping(key objstore.Key) {
	now := pg.tenure.State()
	if !now.Serves || now.Data == nil || !hasOlderCopies(now) || !now.Map.FamilyLives(key.Root()) {
		return
	}
	before, err := now.Data.Records(key)
	if err != nil || len(before) == 0 {
		return
	}
	places := map[int]map[int]bool{} // by the index of the record
	err = eachLayer(now.Data, key, 0, func(v *objstore.UnitVersion) bool {
		if !pg.unread(now, v) {
			return true
		}
		for _, bl := range v.Blocks {
			if p := bl.Encoded; p != 0 {
				if places[p.Stripe()] == nil {
					places[p.Stripe()] = map[int]bool{}
				}
				places[p.Stripe()][p.Place()] = true
			}
		}
		return true
	})
	after, failed := now.Data.Records(key) // an index may have gone to another stripe meanwhile
	if err != nil || failed != nil {
		return
	}
	pg.mu.Lock()
	defer pg.mu.Unlock()
	for _, s := range before {
		same := func(x objstore.Stripe) bool { return x.Index == s.Index && x.Record.Name == s.Record.Name }
		if slices.ContainsFunc(after, same) && len(places[s.Index]) == s.Record.Blocks() {
			pg.older.release(s.Record.Name)
		}
	}
}

// unread reports whether a layer's VDI is deleted, and no other VDI reads its blocks.
func (pg *group) unread(now replica.State, layer *objstore.UnitVersion) bool {
	d := now.Map.VDI(layer.Vid)
	drop := objstore.Entry{Kind: objstore.KindDelete, Vid: layer.Vid, Gen: layer.Gen}
	return d != nil && d.Gen == layer.Gen && d.Dead() && now.MayFree(now.Map.Home(d, pg.id.Index()), &drop)
}
