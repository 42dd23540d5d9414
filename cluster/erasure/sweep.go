package erasure

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/holder"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/stall"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/shard"
	"github.com/sheepdog-go/sheepdog/objstore/stripe"
)

// The sweep is the only code that deletes shards of a living group. It deletes two kinds:
//
//	dead      no record names its stripe: the record was freed, or the encoding was given up (E4)
//	surplus   it is on another node than its holder or successor, and its holder has it too
//
// The primary remembers the names of dead stripes until their shards are gone, so it needs no list
// to delete them. A name is only a suspicion: proveUnnamed decides (E8).

const (
	// deletesMax is how many stripes are proved dead and deleted at once.
	deletesMax = 256
	// After sweepTurn a group's sweep makes way for other work.
	sweepTurn = 2 * time.Second
)

// errSweepWaits says that unnamed shards stay, because an older copy of the group may name them.
var errSweepWaits = stall.For(health.ForCopies, errors.New("the group lacks copies"))

// deadStripe is a stripe that seems to have no record, and where its shards may be.
type deadStripe struct {
	shards []placed
	size   uint32
	freed  bool // this primary has ended it; otherwise a census has found it
	proven bool // no record can name it again
}

// placed is a shard on a node.
type placed struct {
	node  state.NodeID
	index uint8
}

func (d *deadStripe) id(group state.GroupID, name stripe.Name, at placed) shard.ID {
	return shard.ID{Group: uint32(group), Key: name.Key, Term: name.Term, N: name.N, Index: at.index, Size: d.size}
}

func (d *deadStripe) add(node state.NodeID, s wire.Shard) {
	if at := (placed{node, s.Index}); s.Size == d.size && !slices.Contains(d.shards, at) {
		d.shards = append(d.shards, at)
	}
}

// dyingStripe is a dead stripe on its way from the encoder to the sweep.
type dyingStripe struct {
	name stripe.Name
	size uint32
}

// sweepSoon asks for the deletion of a stripe whose record was freed. If rec is nil, a census has
// to find it. mu is held.
func (pg *group) sweepSoon(rec *stripe.Record) {
	if s := &pg.shards; rec == nil {
		s.again = true
	} else {
		s.dying, s.sweep = append(s.dying, dyingStripe{rec.Name, uint32(rec.ShardSize())}), true
	}
}

// settle says that a new stripe has its record now, or will never get one. mu is held. In the first
// case the group's lock in replication is held too, so a census sees both or neither.
func (pg *group) settle(rec *stripe.Record, recorded bool) {
	if pg.shards.settled = rec.Name.N; !recorded {
		pg.sweepSoon(rec)
		pg.shards.again = true // a shard may arrive after its deletion
	}
}

// takeDying moves the encoder's dead stripes to the others. The caller has the group's turn, and mu
// is held.
func (pg *group) takeDying(sg *state.Group) {
	for _, x := range pg.shards.dying {
		dead := &deadStripe{size: x.size, freed: true}
		for at, holder := range sg.Holders {
			for _, node := range [2]state.NodeID{holder, sg.Successor(at)} {
				if node != state.NoNode {
					dead.shards = append(dead.shards, placed{node, uint8(x.name.ShardAt(at, len(sg.Holders)))})
				}
			}
		}
		pg.shards.dead[x.name] = dead
	}
	pg.shards.dying = nil
}

// sweepDue reports whether dead stripes wait for the sweep. mu is held.
func (pg *group) sweepDue() bool {
	return pg.shards.sweepsDead || pg.shards.sweep && pg.rt.Board.Ready(pg.sweepTask())
}

// sweepIfDue deletes the shards of dead stripes for one turn. The caller has the group's turn.
func (pg *group) sweepIfDue(ctx context.Context) {
	g, now := &pg.shards, pg.tenure.State()
	pg.mu.Lock()
	due, urgent := now.Serves && pg.sweepDue(), g.sweepsDead
	if due {
		g.sweep, g.sweepsDead = false, false
		pg.takeDying(now.Group)
	}
	pg.mu.Unlock()
	if !due {
		return
	}
	more, err := pg.sweepDead(ctx, now, urgent || now.Crowded)
	pg.mu.Lock()
	defer pg.mu.Unlock()
	if g.sweep = g.sweep || more || err != nil; more {
		g.sweepsDead = g.sweepsDead || urgent
		pg.rt.Board.Progress(pg.sweepTask())
	} else {
		pg.rt.Board.Done(pg.sweepTask(), err)
	}
}

// sweepDead deletes on the nodes that are in service. The others get their turn when they return.
func (pg *group) sweepDead(ctx context.Context, now replica.State, unpaced bool) (more bool, err error) {
	up := func(at placed) bool { return now.Map.InService(now.Map.Current(at.node)) }
	var todo []stripe.Name
	unproven := map[stripe.Name]bool{}
	for name, dead := range pg.shards.dead {
		// A node that is no holder reports its shards when it returns.
		dead.shards = slices.DeleteFunc(dead.shards, func(at placed) bool { return !up(at) && !now.Group.HoldsShards(at.node) })
		switch {
		case len(dead.shards) == 0:
			delete(pg.shards.dead, name)
		case !slices.ContainsFunc(dead.shards, up):
		case dead.proven:
			todo = append(todo, name)
		default:
			unproven[name] = true
		}
	}
	waits := pg.spareForOlderCopies(now, unproven) // which costs no reads
	todo = slices.AppendSeq(todo, maps.Keys(unproven))
	slices.SortFunc(todo, func(a, b stripe.Name) int { return cmp.Or(cmp.Compare(a.Key, b.Key), cmp.Compare(a.N, b.N)) })
	deadline, failed := time.Now().Add(sweepTurn), map[state.NodeID]bool{}
	for len(todo) > 0 && ctx.Err() == nil {
		names := todo[:min(len(todo), deletesMax)]
		todo = todo[len(names):]
		if !unpaced && len(names) > surveysFree {
			if err := pg.rt.Pay(ctx, len(names)*holder.SeekBytes); err != nil {
				return false, err
			}
		}
		left := len(pg.shards.dead)
		err = cmp.Or(pg.prove(ctx, names), err)
		err = cmp.Or(pg.deleteProven(ctx, names, failed), err)
		if len(todo) > 0 && time.Now().After(deadline) && (err == nil || len(pg.shards.dead) < left) {
			return true, nil
		}
	}
	return false, cmp.Or(err, waits)
}

// prove marks the stripes that are really dead, and forgets those that have a record.
func (pg *group) prove(ctx context.Context, all []stripe.Name) error {
	names := map[stripe.Name]bool{}
	for _, name := range all {
		if !pg.shards.dead[name].proven {
			names[name] = true
		}
	}
	named, err := pg.proveUnnamed(ctx, names)
	for name := range names {
		pg.shards.dead[name].proven = true
	}
	for _, name := range named {
		delete(pg.shards.dead, name)
	}
	return err
}

// proveUnnamed leaves in names only the stripes that no record can ever name again (E4). It returns
// those that have a record, and why others were left out. The order of the steps matters.
func (pg *group) proveUnnamed(ctx context.Context, names map[stripe.Name]bool) (named []stripe.Name, problem error) {
	// 1. A stripe that is not being written now either has its record, or never gets one.
	var now replica.State
	pg.inspect(func(v replica.View) {
		now = v.State
		maps.DeleteFunc(names, func(name stripe.Name, _ bool) bool { return pg.inFlight(name) || name.Term > now.Term })
	})
	switch {
	case len(names) == 0:
		return nil, nil
	case !now.Serves:
		clear(names)
		return nil, replica.ErrNotPrimary
	}
	problem = pg.spareForOlderCopies(now, names)
	// 2. The object's records decide, as they are now.
	byKey := map[objstore.Key][]stripe.Name{}
	for name := range names {
		byKey[objstore.Key(name.Key)] = append(byKey[objstore.Key(name.Key)], name)
	}
	for key, suspected := range byKey {
		records, err := pg.recordsOf(now.Data, key)
		lostItsRecord := sync.OnceValue(func() error { return spareForBadBlocks(now.Data, key) })
		for _, name := range suspected {
			if err != nil {
				delete(names, name)
				problem = err
			} else if slices.ContainsFunc(records, func(r *stripe.Record) bool { return r.Name == name }) {
				delete(names, name)
				named = append(named, name)
			} else if dead := pg.shards.dead[name]; dead == nil || !dead.freed {
				if err := cmp.Or(spareForDisputes(now, name), lostItsRecord()); err != nil {
					delete(names, name)
					problem = err
				}
			}
		}
	}
	if len(names) == 0 {
		return named, problem
	}
	// 3. No power cut may bring a freed record back, and no member may have missed its end.
	ctx, cancel := context.WithTimeout(ctx, replica.CallTimeout)
	defer cancel()
	err := pg.stillHas(now.Data)
	if err == nil {
		err = pg.tenure.Flush(ctx)
	}
	if err != nil {
		clear(names)
		return named, err
	}
	return named, cmp.Or(pg.spareForOlderCopies(pg.tenure.State(), names), problem)
}

// deleteProven deletes the shards of those stripes that are proven dead. It skips the nodes that
// have failed before.
func (pg *group) deleteProven(ctx context.Context, names []stripe.Name, failed map[state.NodeID]bool) (err error) {
	ids, now := map[state.NodeID][]shard.ID{}, pg.tenure.State()
	if !now.Serves {
		return replica.ErrNotPrimary
	}
	for _, name := range names {
		if dead := pg.shards.dead[name]; dead != nil && dead.proven {
			for _, at := range dead.shards {
				ids[at.node] = append(ids[at.node], dead.id(pg.id, name, at))
			}
		}
	}
	maps.DeleteFunc(ids, func(node state.NodeID, _ []shard.ID) bool {
		return failed[node] || !now.Map.InService(now.Map.Current(node))
	})
	nodes := slices.Sorted(maps.Keys(ids))
	errs := make([]error, len(nodes))
	err = forEachShard(len(nodes), func(i int) error {
		errs[i] = pg.deleteShards(ctx, now.Group, now.Map.Current(nodes[i]), ids[nodes[i]])
		return errs[i]
	})
	for i, node := range nodes {
		if failed[node] = errs[i] != nil; failed[node] {
			continue
		}
		for _, id := range ids[node] {
			name := stripeOfShard(id)
			dead := pg.shards.dead[name]
			if dead.shards = slices.DeleteFunc(dead.shards, func(at placed) bool { return at == placed{node, id.Index} }); len(dead.shards) == 0 {
				delete(pg.shards.dead, name)
			}
		}
	}
	return err
}

func (pg *group) deleteShards(ctx context.Context, sg *state.Group, on state.Member, ids []shard.ID) error {
	_, err := pg.order(ctx, sg, order{to: on, kind: wire.KindShardDelete, ids: ids})
	if err == nil {
		pg.rt.Stats.ShardsSwept.Add(int64(len(ids)))
	}
	return err
}

// surplusShard is a shard that belongs to another node, which has it.
type surplusShard struct {
	list *shardList
	rec  *stripe.Record
	id   shard.ID
}

func (s *survey) surplus() (all []surplusShard) {
	for _, r := range s.stripes {
		for i := range r.Code.Shards() {
			id := holder.ShardID(s.pg.id, r, i)
			for node, list := range s.lists {
				if node != s.holder(r, i) && node != s.successor(r, i) && s.keeps(node, id) && s.has(s.holder(r, i), id) {
					all = append(all, surplusShard{list, r, id})
				}
			}
		}
	}
	return all
}

// sweepSurplus deletes an object's surplus shards. The holder's shard is about to be the only one,
// so it is read once more.
func (s *survey) sweepSurplus(ctx context.Context) error {
	for _, x := range s.surplus() {
		if err := s.pg.rt.Pay(ctx, int(x.id.Size)); err != nil {
			return err
		}
		if err := s.verify(ctx, x.rec, int(x.id.Index)); err != nil {
			return err
		}
		if err := s.pg.deleteShards(ctx, s.sg, x.list.Member, []shard.ID{x.id}); err != nil {
			return err
		}
		delete(x.list.good, x.id)
	}
	return nil
}

func stripeOfShard(id shard.ID) stripe.Name { return stripe.Name{Key: id.Key, Term: id.Term, N: id.N} }
