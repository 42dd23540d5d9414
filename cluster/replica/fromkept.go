package replica

import (
	"context"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// While a group lacks copies, a node that is no target keeps its older one (R21). It is neither
// resynced nor offered meanwhile, so the primary asks it before a request fails (R34).

// healFromKept has such a copy repair a block that is bad on all members, or returns errNoCopy.
func (h *healer) healFromKept(bad *objstore.BlockError) error {
	var m *state.Map
	var sg *state.Group
	var mine *wire.Position
	h.t.Inspect(func(v View) {
		if v.Serves {
			m, sg, mine = v.Map, v.Group, v.position()
		}
	})
	if mine == nil {
		return errNoCopy
	}
	for _, c := range sg.Old {
		b := m.Current(c.Node)
		isKept := c.Term > 0 && !isTarget(sg.Target, c.Node)
		if isKept && m.InService(b) && h.healFrom(b, mine, bad) {
			return nil
		}
	}
	return errNoCopy
}

// healFrom reports whether one node has repaired the block.
func (h *healer) healFrom(b state.Member, mine *wire.Position, bad *objstore.BlockError) bool {
	ctx, cancel := context.WithTimeout(h.e.ctx, callLimit)
	defer cancel()
	x := h.t.outsider(b)
	if x.peer().connect(ctx) != nil {
		return false
	}
	var o offer
	if a, err := h.t.ask(ctx, x, wire.KindSyncStart, 0); err != nil || o.Position.Parse(a.Meta) != nil {
		return false
	}
	old := h.t.older(h.t.objectOn(ctx, x, bad.Key, 0), o.commonWith(mine), o.disowned())
	if h.reach(ctx, old, mine) != nil || old.unit == nil {
		return false
	}
	repaired, _ := h.repairFromOlder(ctx, bad.Key, old, bad.Vid, []uint16{uint16(bad.Block)})
	return repaired > 0
}
