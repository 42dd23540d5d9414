package replica

import (
	"errors"
	"fmt"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/holder"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore/shard"
	"github.com/sheepdog-go/sheepdog/objstore/stripe"
)

// findShards asks all running nodes for the shards of a stripe, and returns the group as if those
// that have them were its holders. Shards without a record stay behind when holders change (R35).
func (g *group) findShards(sg *state.Group, rec *stripe.Record) (*state.Group, error) {
	type answer struct {
		node state.NodeID
		at   int
		err  error
	}
	nodes := slices.DeleteFunc(slices.Clone(g.e.agreed().Nodes), func(n *state.Node) bool { return n.Ended || n.Removed || len(n.Disks) == 0 })
	answers := make(chan answer, len(nodes)*len(sg.Holders))
	var b wire.Batch
	for _, n := range nodes {
		for at := range sg.Holders {
			id := holder.ShardID(g.id, rec, rec.Name.ShardAt(at, len(sg.Holders)))
			g.e.readShard(n.ID, id, 0, 1, &b, func(_ []byte, err error, _ *wire.Batch) { answers <- answer{n.ID, at, err} })
		}
	}
	b.End()
	found := *sg
	found.Holders, found.NextHolders = slices.Clone(sg.Holders), nil
	sound := map[int]bool{}
	var silent error
	for range cap(answers) {
		select {
		case <-g.e.ctx.Done():
			return nil, errLater
		case a := <-answers:
			if a.err == nil || errors.Is(a.err, shard.ErrCorrupt) && !sound[a.at] {
				found.Holders[a.at], sound[a.at] = a.node, a.err == nil
			} else if !errors.Is(a.err, shard.ErrMissing) && !errors.Is(a.err, shard.ErrCorrupt) {
				silent = a.err
			}
		}
	}
	if silent != nil && len(sound) < rec.Code.K {
		return nil, fmt.Errorf("search for the shards of stripe %v: %w (%v)", rec.Name, errShardsAway, silent)
	}
	return &found, nil
}
