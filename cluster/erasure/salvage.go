package erasure

import (
	"cmp"
	"context"
	"errors"
	"hash/maphash"
	"maps"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/holder"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore/shard"
	"github.com/sheepdog-go/sheepdog/objstore/stripe"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// A stripe with fewer than K good shards is salvaged (E7). The primary reads the good pages of all
// its shards, corrupt ones included:
//
//	every page is in K shards   the shards are rebuilt page by page
//	some page is not            the stripe is broken, and its readable blocks leave it (evacuate.go)
//
// A broken stripe keeps the other blocks and its shards, since a drive or a node may return.

// salvaged is the result of a salvage. It holds while nodes list the stripe's shards as they did.
type salvaged struct {
	digest    uint64 // of those lists
	decodable bool   // every page is in K shards
	evacuated bool   // the stripe has only unreadable blocks left
	problem   error  // why a broken stripe is not evacuated
	lost      []candidate
	// obstacles are the different sets of shards whose lack of a page stops the read of a block.
	// An empty set stands for a block that decodes, but to wrong bytes.
	obstacles [][]int
	silent    []int // shards of which a node did not answer for every page
}

// noteObstacles finds out what stops the reads of the lost blocks, or of all if those are not
// known.
func (result *salvaged) noteObstacles(rec *stripe.Record, remains *stripe.Remains) {
	note := func(lacking []int) {
		if !slices.ContainsFunc(result.obstacles, func(o []int) bool { return slices.Equal(o, lacking) }) {
			result.obstacles = append(result.obstacles, lacking)
		}
	}
	for _, c := range result.lost {
		note(remains.Lacking(c.was.Place()))
	}
	for place := 0; len(result.lost) == 0 && place < len(rec.Lengths); place++ {
		if lacking := remains.Lacking(place); lacking != nil {
			note(lacking)
		}
	}
}

// digest changes with whatever the lists say about a stripe.
func (s *survey) digest(r *stripe.Record) uint64 {
	var h maphash.Hash
	h.SetSeed(digestSeed)
	for i := range r.Code.Shards() {
		for _, node := range s.copies(r, i) {
			maphash.WriteComparable(&h, s.lists[node].Member)
			maphash.WriteComparable(&h, i)
			maphash.WriteComparable(&h, s.has(node, holder.ShardID(s.pg.id, r, i)))
		}
	}
	return h.Sum64()
}

// recallSalvages drops the results that no longer hold. The caller has the group's turn.
func (s *survey) recallSalvages() {
	for _, r := range s.stripes {
		if was := s.salvaged[r.Name]; was != nil && was.digest != s.digest(r) {
			delete(s.salvaged, r.Name)
		}
	}
}

// copies lists the nodes that have a shard: first those with a good one, then its holder.
func (s *survey) copies(r *stripe.Record, index int) []state.NodeID {
	id := holder.ShardID(s.pg.id, r, index)
	nodes := s.sources(id)
	for _, node := range slices.Concat([]state.NodeID{s.holder(r, index)}, slices.Sorted(maps.Keys(s.lists))) {
		if s.keeps(node, id) && !slices.Contains(nodes, node) {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// keeps reports whether a node has listed a shard, good or corrupt.
func (s *survey) keeps(node state.NodeID, id shard.ID) (listed bool) {
	if list := s.lists[node]; list != nil {
		_, listed = list.good[id]
	}
	return listed
}

// present counts the shards of a stripe that any node has, good or corrupt.
func (s *survey) present(r *stripe.Record) (n int) {
	for i := range r.Code.Shards() {
		if len(s.copies(r, i)) > 0 {
			n++
		}
	}
	return n
}

// short reports whether a stripe has fewer than K good shards.
func (s *survey) short(r *stripe.Record) bool {
	_, anywhere := s.count(r)
	return anywhere < r.Code.K
}

// undecided reports whether only a salvage can tell if a stripe is broken.
func (s *survey) undecided(r *stripe.Record) bool {
	return s.short(r) && s.salvaged[r.Name] == nil && s.worthReading(r)
}

// worthReading reports whether the pages of a stripe can tell more than the lists: that it can be
// decoded, or that some of its reads fail.
func (s *survey) worthReading(r *stripe.Record) bool {
	_, good := s.count(r)
	return s.present(r) >= r.Code.K || r.Code.Lost(s.present(r)-good, 0, false)
}

// broken reports whether some page of a stripe is known to be in fewer than K shards.
func (s *survey) broken(r *stripe.Record) bool {
	result := s.salvaged[r.Name]
	return s.short(r) && !s.undecided(r) && (result == nil || !result.decodable)
}

// exposed reports whether a broken stripe may have readable blocks that should leave it. Stripes
// that merely wait for nodes or drives are left alone: there may be very many of them.
func (s *survey) exposed(r *stripe.Record) bool {
	result := s.salvaged[r.Name]
	return s.broken(r) && (result == nil || !result.evacuated) && (s.abandoned(r) || s.worthReading(r))
}

// abandoned reports whether a stripe is broken, and a forced recovery has given it up.
func (s *survey) abandoned(r *stripe.Record) bool {
	silent := func(n state.NodeID) bool { return n != state.NoNode && s.lists[n] == nil }
	return r.Name.Term < s.sg.GaveUp && !slices.ContainsFunc(s.sg.Holders, silent) && s.broken(r)
}

// reads reports whether some reads of a broken stripe fail, and whether some wait for a shard.
func (s *survey) reads(r *stripe.Record) (fail, wait bool) {
	result := s.salvaged[r.Name]
	if s.abandoned(r) {
		return true, false
	} else if result == nil || len(result.obstacles) == 0 {
		return false, true
	}
	for _, lacking := range result.obstacles {
		corrupt, absent := 0, 0
		for _, i := range lacking {
			switch node := s.holder(r, i); {
			case slices.Contains(result.silent, i), node != state.NoNode && s.lists[node] == nil:
			case s.keeps(node, holder.ShardID(s.pg.id, r, i)):
				corrupt++
			default:
				absent++
			}
		}
		lost := len(lacking) == 0 || r.Code.Lost(corrupt, absent, r.Name.Term < s.sg.GaveUp)
		fail, wait = fail || lost, wait || !lost
	}
	return fail, wait
}

// needsSalvage reports whether a salvage can do anything for a stripe.
func (s *survey) needsSalvage(r *stripe.Record) bool {
	return s.undecided(r) || s.exposed(r) || s.short(r) && !s.broken(r) && len(s.gaps(r)) > 0
}

// salvage rebuilds a stripe's shards page by page, or else evacuates it.
func (r *rebuilder) salvage(ctx context.Context, rec *stripe.Record) (err error) {
	if r.stalled != nil && !r.worthReading(rec) {
		return r.stalled
	}
	remains, silent, unanswered := r.gather(ctx, rec)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	result := &salvaged{silent: silent}
	defer func() { result.digest, r.salvaged[rec.Name] = r.digest(rec), result }()

	shards := make([][]byte, rec.Code.Shards())
	for i := 0; i < len(shards) && err == nil; i++ {
		shards[i], err = remains.Shard(i)
	}
	if result.decodable = err == nil; result.decodable {
		for _, g := range r.gaps(rec) {
			if r.failed[g.node] == nil {
				r.failed[g.node] = r.store(ctx, rec, g, shards[g.index])
			}
			if r.failed[g.node] != nil {
				err = r.failed[g.node]
			}
		}
		return err
	}
	var freed bool
	if result.lost, freed, err = r.pg.evacuate(ctx, rec, remains); vfs.NoRoom(err) || errors.Is(err, replica.ErrLow) {
		r.stalled = err
	}
	if freed {
		r.stripes = slices.DeleteFunc(r.stripes, func(x *stripe.Record) bool { return x == rec })
		return nil
	}
	result.noteObstacles(rec, remains)
	result.problem = cmp.Or(err, unanswered)
	result.evacuated = result.problem == nil
	return result.problem
}

// gather reads all pages of a stripe that any node can read. The error says that the nodes with
// the silent shards did not answer.
func (r *rebuilder) gather(ctx context.Context, rec *stripe.Record) (remains *stripe.Remains, silent []int, err error) {
	remains = rec.NewRemains(shard.PageData)
	for i := range rec.Code.Shards() {
		for _, node := range r.copies(rec, i) {
			if remains.Has(i) {
				break
			}
			if failed := r.gatherShard(ctx, rec, i, node, remains); failed != nil {
				silent, err = append(silent, i), failed
			}
		}
	}
	return remains, silent, err
}

func (r *rebuilder) gatherShard(ctx context.Context, rec *stripe.Record, index int, node state.NodeID, remains *stripe.Remains) error {
	if err := r.pg.rt.Pay(ctx, rec.ShardSize()); err != nil {
		return err
	}
	data, id := make([]byte, rec.ShardSize()), holder.ShardID(r.pg.id, rec, index)
	err := r.fetchWhole(ctx, node, rec, index, data)
	r.correctList(node, id, err)
	switch {
	case err == nil:
		remains.Add(index, 0, data)
	case errors.Is(err, shard.ErrCorrupt):
		return r.gatherPieces(ctx, node, id, 0, data, remains)
	case !errors.Is(err, stripe.ErrCorrupt) && !errors.Is(err, shard.ErrMissing):
		return err
	}
	return nil
}

// gatherPieces reads the good pages of a range that has a bad one. dst is the range's buffer.
func (r *rebuilder) gatherPieces(ctx context.Context, node state.NodeID, id shard.ID, off int, dst []byte, remains *stripe.Remains) error {
	for _, p := range shard.Pieces(off, len(dst)) { // none if it is one page
		piece := dst[p.Off-off:][:p.Len]
		err := r.pg.rt.ReadShard(ctx, node, id, p.Off, piece)
		if err == nil {
			remains.Add(int(id.Index), p.Off, piece)
		} else if errors.Is(err, shard.ErrCorrupt) {
			err = r.gatherPieces(ctx, node, id, p.Off, piece, remains)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
