package world

import (
	"errors"
	"fmt"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/shard"
)

// placedShard is a shard on a node.
type placedShard struct {
	node state.NodeID
	id   shard.ID
}

// CheckStripes compares the records on the primaries with the shard files of all running nodes.
// Every record must have its K+M shards on their holders, and every shard must have a record,
// unless its object has bad blocks (E4). That holds once a healthy cluster has come to rest.
func (w *World) CheckStripes() error {
	m := w.Map()
	wanted, found := map[placedShard]bool{}, map[placedShard]bool{}
	for _, x := range w.Machines() {
		n := x.Node()
		if n == nil {
			continue
		}
		for _, h := range n.Engine().Holdings() {
			g := m.Group(h.Group)
			if !h.Shards && g != nil && g.Primary == n.Self() {
				if err := addWantedShards(wanted, g, h.Store.Group(objstore.GroupID(g.ID))); err != nil {
					return err
				}
			}
			if !h.Shards {
				continue
			}
			list, err := h.Store.Shards().List(uint32(h.Group))
			if err != nil {
				return err
			}
			for _, e := range list {
				found[placedShard{n.Self().Node, e.ID}] = true
			}
		}
	}
	var problems []string
	for s := range wanted {
		if !found[s] {
			problems = append(problems, fmt.Sprintf("node %d lacks shard %v", s.node, s.id))
		}
	}
	for s := range found {
		if !wanted[s] && !w.hasBadBlocks(s.id) {
			problems = append(problems, fmt.Sprintf("node %d should not have shard %v", s.node, s.id))
		}
	}
	if len(problems) > 0 {
		return fmt.Errorf("%s (%d problems)", slices.Min(problems), len(problems))
	}
	return nil
}

// hasBadBlocks reports whether the primary has marked blocks of a shard's object as bad.
func (w *World) hasBadBlocks(id shard.ID) bool {
	g := w.Map().Group(state.GroupID(id.Group))
	bad := func(v objstore.UnitVersion) bool {
		return slices.ContainsFunc(v.Blocks, func(b objstore.UnitBlock) bool { return b.State == objstore.Bad })
	}
	for _, x := range w.Machines() {
		n := x.Node()
		if n == nil || g == nil || g.Primary != n.Self() {
			continue
		}
		for _, h := range n.Engine().Holdings() {
			if !h.Shards && h.Group == g.ID {
				u, _ := h.Store.Group(objstore.GroupID(g.ID)).Unit(objstore.Key(id.Key))
				return u != nil && slices.ContainsFunc(u.Versions, bad)
			}
		}
	}
	return false
}

func addWantedShards(wanted map[placedShard]bool, g *state.Group, data *objstore.Group) (err error) {
	listErr := data.Objects(0, func(o objstore.ObjectInfo) bool {
		var stripes []objstore.Stripe
		stripes, err = data.Records(o.Key)
		for _, s := range stripes {
			r, n := s.Record, len(g.Holders)
			for i := range n {
				id := shard.ID{Group: uint32(g.ID), Key: r.Name.Key, Term: r.Name.Term, N: r.Name.N, Index: uint8(i), Size: uint32(r.ShardSize())}
				wanted[placedShard{g.Holders[r.Name.Position(i, n)], id}] = true
			}
		}
		return err == nil
	})
	return errors.Join(listErr, err)
}
