package replica

import (
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// LacksOld lists the groups of which this node keeps an older copy by the map, but from which it
// could not serve: the copy's drive has failed, is missing, or was removed.
func (e *Engine) LacksOld() (list []state.GroupID) {
	self := e.self().Node
	for _, sg := range e.agreed().Groups {
		if slices.ContainsFunc(sg.Old, func(c state.OldCopy) bool { return c.Node == self && c.Term > 0 && !e.group(sg.ID).hasCopy(c.Term) }) {
			list = append(list, sg.ID)
		}
	}
	return list
}

// hasCopy reports that this node could serve the group from the copy that was in sync until a term.
// It creates no copy.
func (g *group) hasCopy(term uint64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.local.data == nil {
		if store := g.e.cfg.Store(g.id); store == nil || !store.Holds(objstore.GroupID(g.id)) {
			return false
		}
	}
	if !g.open() || g.local.state == lost || g.local.store.Err() != nil || g.local.data.Last().LSN == 0 {
		return false
	}
	// A mixture that knows only later terms was begun from nothing, as on a replaced drive.
	terms := g.local.data.TermStarts()
	return !g.local.data.Syncing() || len(terms) == 0 || terms[0].Term <= term
}
