package erasure

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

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

// survey compares the records of one object with the lists of a census. Rebuild, sweep, replacement
// and check all act on surveys.
//
// The shards of its stripes were durable before the lists were made (E2), so a shard that no list
// has is really missing.
type survey struct {
	pg      *group
	sg      *state.Group // when the census began
	stripes []*stripe.Record
	partial bool // it leaves out stripes that are newer than the lists
	lists   map[state.NodeID]*shardList

	salvaged map[stripe.Name]*salvaged // shared with groupShards
}

// shardList is what one incarnation of a node has of an object.
type shardList struct {
	state.Member
	good map[shard.ID]bool // false: it is there, but corrupt
}

// healTries bounds the repairs of one object's records.
const healTries = 4

// survey reads an object's records. It passes the listed stripes that have none to the sweep.
func (c *census) survey(ctx context.Context, o *object) (*survey, error) {
	pg := c.pg
	if err := c.pay(ctx); err != nil {
		return nil, err
	}
	c.takeDying() // what is dead now has no record below
	records, err := pg.recordsOf(c.data, o.key)
	if err := pg.stillHas(c.data); err != nil {
		return nil, err
	}
	pg.rt.Board.Progress(stall.Task{Job: health.Rebuild, Group: health.NoGroup})
	s := &survey{pg: pg, sg: c.sg, lists: map[state.NodeID]*shardList{}, salvaged: pg.shards.salvaged}
	for node, list := range c.lists {
		s.lists[node] = &shardList{list.Member, map[shard.ID]bool{}}
		for _, x := range list.of(o.key) {
			s.lists[node].good[holder.FromWire(uint32(pg.id), x)] = !x.Corrupt
		}
	}
	first := !o.surveyed
	if o.surveyed = true; err != nil {
		c.unread[o.key] = err
		return s, nil
	}
	delete(c.unread, o.key)
	for _, r := range records {
		if c.young(r.Name) {
			s.partial = true
			continue
		}
		if first && (s.present(r) == 0 || pg.shards.dead[r.Name] != nil) { // tallyNames has left it out
			c.excess++
		}
		delete(pg.shards.dead, r.Name)
		s.stripes = append(s.stripes, r)
	}
	c.findDead(o.key, records)
	s.recallSalvages()
	return s, nil
}

func (c *census) takeDying() {
	c.pg.mu.Lock()
	defer c.pg.mu.Unlock()
	c.pg.takeDying(c.sg)
}

// findDead notes the listed stripes of an object that have no record.
func (c *census) findDead(key objstore.Key, records []*stripe.Record) {
	c.takeDying()
	g, found := &c.pg.shards, false
	for node, list := range c.lists {
		for _, x := range list.of(key) {
			name := nameOf(x)
			if slices.ContainsFunc(records, func(r *stripe.Record) bool { return r.Name == name }) {
				continue
			}
			if g.dead[name] == nil {
				g.dead[name], found = &deadStripe{size: x.Size}, true
				c.excess--
			}
			g.dead[name].add(node, x)
		}
	}
	c.pg.mu.Lock()
	defer c.pg.mu.Unlock()
	g.sweep = g.sweep || found
}

// recordsOf reads all records of an object, and repairs bad ones from other replicas.
func (pg *group) recordsOf(data *objstore.Group, key objstore.Key) (records []*stripe.Record, err error) {
	for try := 0; ; try++ {
		stripes, err := data.Records(key)
		var bad *objstore.BlockError
		if errors.As(err, &bad) && try < healTries {
			if err = pg.tenure.Repair(bad); err == nil {
				continue
			}
		}
		if err != nil {
			return nil, fmt.Errorf("read the stripe records of object %v: %w", key, err)
		}
		for _, s := range stripes {
			records = append(records, s.Record)
		}
		return records, nil
	}
}

// stillHas returns nil if data is still the primary's copy. One that has moved to another drive
// looks empty, so what was read from it proves nothing.
func (pg *group) stillHas(data *objstore.Group) error {
	now := pg.tenure.State()
	switch {
	case !now.Serves:
		return replica.ErrNotPrimary
	case now.Data != data || now.Syncing:
		return replica.ErrLater
	}
	return now.Store.Err()
}

// verify has a shard's holder compare it with the record's hash.
func (s *survey) verify(ctx context.Context, r *stripe.Record, index int) error {
	return s.verifyOn(ctx, s.holder(r, index), r, index)
}

func (s *survey) verifyOn(ctx context.Context, node state.NodeID, r *stripe.Record, index int) error {
	_, err := s.pg.order(ctx, s.sg, order{to: s.pg.rt.Map().Current(node), kind: wire.KindShardVerify, hash: r.Hashes[index], ids: []shard.ID{holder.ShardID(s.pg.id, r, index)}})
	return err
}

// holder is the node that should have a shard; NoNode if its position is empty.
func (s *survey) holder(r *stripe.Record, index int) state.NodeID {
	if at := r.Name.Position(index, r.Code.Shards()); at < len(s.sg.Holders) {
		return s.sg.Holders[at]
	}
	return state.NoNode
}

func (s *survey) successor(r *stripe.Record, index int) state.NodeID {
	return s.sg.Successor(r.Name.Position(index, r.Code.Shards()))
}

// has reports whether a node has listed a shard as good.
func (s *survey) has(node state.NodeID, id shard.ID) bool {
	return s.lists[node] != nil && s.lists[node].good[id]
}

// sources lists the nodes that have a shard, this node first.
func (s *survey) sources(id shard.ID) (nodes []state.NodeID) {
	for _, node := range slices.Sorted(maps.Keys(s.lists)) {
		if s.has(node, id) {
			nodes = append(nodes, node)
		}
	}
	if i := slices.Index(nodes, s.pg.rt.Self().Node); i > 0 {
		nodes[0], nodes[i] = nodes[i], nodes[0]
	}
	return nodes
}

// count returns how many shards of a stripe their holders have, and how many any node has.
func (s *survey) count(r *stripe.Record) (held, anywhere int) {
	for i := range r.Code.Shards() {
		if id := holder.ShardID(s.pg.id, r, i); s.has(s.holder(r, i), id) {
			held, anywhere = held+1, anywhere+1
		} else if len(s.sources(id)) > 0 {
			anywhere++
		}
	}
	return held, anywhere
}

// gap is a shard that a holder or a successor lacks.
type gap struct {
	index int
	node  state.NodeID
}

// gaps lists the shards of a stripe that nodes in service lack.
func (s *survey) gaps(r *stripe.Record) (list []gap) {
	for i := range r.Code.Shards() {
		for _, node := range [2]state.NodeID{s.holder(r, i), s.successor(r, i)} {
			if s.lists[node] != nil && !s.has(node, holder.ShardID(s.pg.id, r, i)) {
				list = append(list, gap{i, node})
			}
		}
	}
	return list
}

// fillable lists the gaps of a stripe that can be filled from good shards.
func (s *survey) fillable(r *stripe.Record) []gap {
	gaps := s.gaps(r)
	if len(gaps) == 0 {
		return nil
	}
	if !s.short(r) {
		return gaps
	}
	return slices.DeleteFunc(gaps, func(g gap) bool { return len(s.sources(holder.ShardID(s.pg.id, r, g.index))) == 0 })
}

// hasWork reports whether a rebuild can do anything for a stripe.
func (s *survey) hasWork(r *stripe.Record) bool { return len(s.fillable(r)) > 0 || s.needsSalvage(r) }

// lacking lists the holders in service that lack a good shard of a stripe.
func (s *survey) lacking(r *stripe.Record) []gap {
	return slices.DeleteFunc(s.gaps(r), func(g gap) bool { return g.node != s.holder(r, g.index) })
}

// Health is what a primary knows about the shards of a group.
type Health struct {
	Group state.GroupID
	// Pending says that the shards have not been compared since a takeover, a holder's restart or
	// the loss of a drive, or that corrupt ones have not been read yet. The figures may then be too
	// good.
	Pending bool
	Stripes int
	// Missing counts the shards that holders in service lack, or that are corrupt. Lacking are
	// those holders.
	Missing int
	Lacking []state.NodeID
	// Spare is how many more shards the worst stripe can lose. It is negative if reads wait.
	Spare      int
	Unreadable int // stripes with too few shards, and objects whose records no replica has
	// Lost counts the stripes with blocks whose reads fail: a forced recovery gave them up, or too
	// many shards are corrupt. Once their other blocks have left them, they are in no other figure.
	Lost int
	// Unmovable counts those of them for which the replacement of a holder awaits a forced
	// recovery.
	Unmovable int
	// Problem says why a rebuild or a replacement does not proceed.
	Problem string
}

func (s *survey) addStripe(h *Health, r *stripe.Record) {
	held, _ := s.count(r)
	lacking := s.lacking(r)
	fail, wait := false, held < r.Code.K && !s.short(r)
	if s.broken(r) {
		fail, wait = s.reads(r)
	}
	switch {
	case fail && !wait:
		h.Lost++
		stuck := func(g gap) bool { return g.node == s.successor(r, g.index) && !slices.Contains(s.fillable(r), g) }
		if !s.abandoned(r) && slices.ContainsFunc(s.gaps(r), stuck) {
			h.Unmovable++
		}
		if !s.exposed(r) {
			return
		}
		h.Missing += r.Code.Shards() - held - len(lacking) // positions without a holder
	case s.undecided(r):
		h.Pending = true
	case wait:
		if h.Unreadable++; fail {
			h.Lost++
		}
	}
	h.Spare = min(h.Spare, held-r.Code.K)
	for _, g := range lacking {
		if h.Missing++; !slices.Contains(h.Lacking, g.node) {
			h.Lacking = append(h.Lacking, g.node)
		}
	}
}

// complete reports whether a node has all shards of a position that can still exist. A corrupt
// shard stays with its holder while blocks are read from it (E7).
func (s *survey) complete(node state.NodeID, position int) bool {
	return !s.partial && !slices.ContainsFunc(s.stripes, func(r *stripe.Record) bool {
		index := r.Name.ShardAt(position, r.Code.Shards())
		id := holder.ShardID(s.pg.id, r, index)
		return !s.has(node, id) && (!s.abandoned(r) || len(s.sources(id)) > 0 || s.exposed(r) && len(s.copies(r, index)) > 0)
	})
}
