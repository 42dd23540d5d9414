package replica

import (
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Written reports which of the vids may have a layer in the groups that this node serves as their
// primary, and lists those groups. A vid that no group of its pool reports has had no acknowledged
// write before the call. The question needs no session, so it costs no raft command.
func (e *Engine) Written(vids []uint32) (written []uint32, groups []state.GroupID) {
	found := map[uint32]bool{}
	self := e.self()
	for _, sg := range e.agreed().Groups {
		if sg.Primary == self && e.group(sg.ID).written(vids, found) {
			groups = append(groups, sg.ID)
		}
	}
	if !e.cfg.Leased() { // invariant 4
		return nil, nil
	}
	for _, vid := range vids {
		if found[vid] {
			written = append(written, vid)
		}
	}
	return written, groups
}

// written adds to found, and returns false if this node does not serve the group.
func (g *group) written(vids []uint32, found map[uint32]bool) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if l := g.leading; !l.serves() || l.resigned() || g.local.store.Err() != nil {
		return false
	}
	for _, vid := range vids {
		if !found[vid] && g.local.data.MayHoldLayer(objstore.Vid(vid)) {
			found[vid] = true
		}
	}
	return true
}
