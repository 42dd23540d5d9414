package replica

import (
	"math"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/events"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// retireRemoved ends this node's part in the groups that m no longer has (R31).
func (e *Engine) retireRemoved(old, m *state.Map, b *wire.Batch) {
	for _, p := range old.Pools {
		if p.Removed == nil && m.GroupRemoved(state.NewGroupID(p.ID, 0)) {
			for _, sg := range old.PoolGroups(p.ID) {
				e.group(sg.ID).retire(b)
			}
		}
	}
}

const ofRemovedPool = "of a removed pool"

// retire deletes our copy, and refuses the group's late messages.
func (g *group) retire(b *wire.Batch) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.idle(b)
	g.fence = math.MaxUint64
	if g.local.data != nil {
		g.drop(ofRemovedPool)
	}
}

// DeleteRemoved deletes what a drive still has of removed pools. It was missing, or the node was
// down, when they were removed. Pools that a rescue has given up count as removed.
func (e *Engine) DeleteRemoved(s *objstore.Store) {
	e.inUse.change.Lock() // retireRemoved is complete
	m := e.agreed()
	e.inUse.change.Unlock()
	if len(m.LivePools()) == len(m.Pools) && len(m.Rescues) == 0 {
		return
	}
	for _, id := range s.Groups() {
		if !m.GroupRemoved(state.GroupID(id)) && !ofLostPool(m, s.Group(id)) {
			continue
		}
		if e.group(state.GroupID(id)).dropIfOn(s) {
			continue
		}
		if err := s.DropGroup(id); err != nil {
			e.log.Debug("delete a group of a removed pool", "group", id, "error", err)
		} else {
			e.cfg.Events.Count(events.Cleanup, "deleted its copies of placement groups "+ofRemovedPool, 1)
		}
	}
}

// dropIfOn deletes a copy of a removed pool that a move between drives has opened. A later pool may
// get the group's number.
func (g *group) dropIfOn(s *objstore.Store) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.local.store != s {
		return false
	}
	g.drop(ofRemovedPool)
	g.local.state = whole
	return true
}

// ofLostPool reports that a copy belongs to a pool which only the lost side of a rescue has made.
// The next new pool gets that number, and must begin empty. A pool that m does not know yet has
// higher terms (N3). The copy stays for an offline export while any group waits for a force.
func ofLostPool(m *state.Map, data *objstore.Group) bool {
	if len(m.Rescues) == 0 || int(state.GroupID(data.ID()).Pool()) < len(m.Pools) {
		return false
	}
	last := data.Last()
	return (last.LSN > 0 || data.Disowned()) && last.Term < m.FirstTerm &&
		!slices.ContainsFunc(m.Groups, func(g *state.Group) bool { return g.Lost() || g.Primary.Node == state.NoNode })
}
