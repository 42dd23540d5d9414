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
func (l *leading) healFromKept(bad *objstore.BlockError) error {
	l.mu.Lock()
	m, sg := l.e.agreed(), l.agree
	if !l.serves() {
		l.mu.Unlock()
		return errNoCopy
	}
	mine := l.where()
	l.mu.Unlock()
	for _, c := range sg.Old {
		if b := m.Current(c.Node); c.Term > 0 && !isTarget(sg.Target, c.Node) && m.InService(b) && l.healFrom(b, mine, bad) {
			return nil
		}
	}
	return errNoCopy
}

// healFrom reports whether one node has repaired the block.
func (l *leading) healFrom(b state.Member, mine *wire.Position, bad *objstore.BlockError) bool {
	ctx, cancel := context.WithTimeout(l.e.ctx, callLimit)
	defer cancel()
	x := l.newMember(b, true)
	if x.peer().connect(ctx) != nil {
		return false
	}
	var o offer
	if a, err := l.ask(ctx, x, wire.KindSyncStart, 0, nil, nil, nil); err != nil || o.Position.Parse(a.Meta) != nil {
		return false
	}
	old := &olderObject{object: &objectThere{ctx: ctx, l: l, m: x, key: bad.Key}, g: l.group, common: o.commonWith(mine), disowned: o.disowned()}
	if l.reach(ctx, old, mine) != nil || old.unit == nil {
		return false
	}
	repaired, _ := l.repairFromOlder(ctx, bad.Key, old, bad.Vid, []uint16{uint16(bad.Block)})
	return repaired > 0
}
