package state

import (
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/place"
)

// Rebalance is the leader's decision to give single groups to other nodes (package balance). It
// changes only targets, so the groups keep all their copies until the new ones are in sync. A move
// that does not fit the map any more is left out. If all are, Result.Code is Stale.
type Rebalance struct{ Moves []Move }

// Move replaces one target of a group.
type Move struct {
	Group    GroupID
	Term     uint64
	From, To NodeID
	// Shards makes it replace one of the planned holders instead.
	Shards bool `json:",omitempty" level:"3"`
}

// Rules says which moves keep a pool's rules for classes and zones.
func (m *Map) Rules(p *Pool) *place.Rules[NodeID] {
	return place.NewRules(m.Weights(p.Class), p.Copies)
}

func (e *edit) rebalance(c *Rebalance) *Error {
	if !e.m.AtLevel(3) {
		return refuse(Invalid, "rebalancing needs level 3")
	}
	rules := make([]*place.Rules[NodeID], len(e.m.Pools))
	holderRules := make([]*place.Rules[NodeID], len(e.m.Pools))
	done := 0
	for _, mv := range c.Moves {
		i := e.m.groupAt(mv.Group)
		if i < 0 || e.m.Node(mv.To) == nil || !e.m.Nodes[mv.To].Up {
			continue
		}
		g, pool := e.m.Groups[i], mv.Group.Pool()
		if rules[pool] == nil {
			rules[pool], holderRules[pool] = e.m.Rules(e.m.Pools[pool]), e.m.HolderRules(e.m.Pools[pool])
		}
		if g.Term != mv.Term || !e.m.hasPrimary(g) {
			continue
		}
		if mv.Shards && e.moveShards(i, mv, holderRules[pool]) || !mv.Shards && e.moveCopy(i, mv, rules[pool]) {
			done++
		}
	}
	if done == 0 {
		return refuse(Stale, "none of the moves fits the cluster map any more")
	}
	return nil
}

func (e *edit) moveCopy(i int, mv Move, rules *place.Rules[NodeID]) bool {
	g := e.m.Groups[i]
	if !rules.Allow(g.Target, mv.From, mv.To) {
		return false
	}
	target := slices.Clone(g.Target)
	target[slices.Index(target, mv.From)] = mv.To
	e.group(i).Target = target
	if e.m.CodeOf(g.ID).Data == 1 {
		e.wantHolders(i, target)
	}
	return true
}
