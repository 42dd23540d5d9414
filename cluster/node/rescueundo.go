package node

import (
	"context"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/shard"
)

// The way back for a node that was rescued by mistake (docs/design/rescue.md). It takes the old
// identity, fetches raft's log from the old cluster, and rewinds its drives. Nothing that carries a
// term or an index of the rescued cluster may stay: it would count as newer than anything that the
// old cluster does (N7).

// rewind is what is left to do after a node has returned to the old cluster.
type rewind struct {
	// Floor is the lowest term and index of the rescued cluster.
	Floor uint64 `json:"floor"`
	// Needed are the groups that wait for this node's copy in the old cluster.
	Needed []state.GroupID `json:"needed,omitempty"`
	// Keys means that the node's list of keys is still the rescued cluster's.
	Keys bool `json:"keys,omitempty"`
}

// RescueUndo returns this rescued node to the old cluster, which must be serving. The node restarts
// (ErrRestart). With dryRun it only says what would be lost.
func (n *Node) RescueUndo(ctx context.Context, dryRun bool) (rescue.Undo, error) {
	r := n.rescuer
	old, record, err := r.findOldCluster(ctx)
	if err == nil {
		err = n.stores.open(n.Cluster())
	}
	if err != nil {
		return rescue.Undo{}, err
	}
	back := &rewind{Floor: state.RescueFloor(len(old.Rescues) + 1), Keys: true}
	u, conflicts := rescue.Undo{Cluster: old.Cluster, Addr: old.Addr, Time: record.Time, VDIs: []string{}}, 0
	roots := map[objstore.Vid]bool{}
	for _, st := range n.stores.all() {
		for _, id := range st.Groups() {
			g, needed := st.Group(id), slices.Contains(old.Needed, state.GroupID(id))
			switch _, changed := back.examine(g, roots); {
			case changed && needed:
				conflicts++
			case changed:
				u.Changed++
			case needed && !g.Syncing():
				back.Needed = append(back.Needed, state.GroupID(id))
			}
		}
	}
	for _, v := range n.Map().VDIs {
		if v.State == state.Working && (v.Gen >= back.Floor || roots[v.Root]) {
			u.VDIs = append(u.VDIs, v.Name)
		}
	}
	slices.Sort(u.VDIs)
	if conflicts > 0 {
		return u, rescue.Refuse(state.Busy, "the old cluster has no current copy of %d groups that have changed on node %s since the rescue, "+
			"so neither side is complete. Nothing was changed: see \"If the rescue was a mistake\" in the manual", conflicts, n.addr)
	}
	if dryRun {
		return u, nil
	}
	r.log.Warn("returning to the cluster from before the rescue", "cluster", old.Cluster, "groups to delete", u.Changed,
		"next", "restart every sheep-nbd that has used the rescued cluster")
	return u, r.switchTo(&raftSwitch{Cluster: old.Cluster, Back: back, Outlived: record.Time}, true, nil)
}

// findOldCluster finds a node that serves in a cluster which this node's has replaced, and which
// this node can return to.
func (r *rescuer) findOldCluster(ctx context.Context) (*rescue.Report, *state.Rescue, error) {
	if len(r.n.Map().Rescues) == 0 {
		return nil, nil, rescue.Refuse(state.Wrong, "node %s is not part of a rescued cluster, so there is nothing to undo: see `sheep status`", r.n.addr)
	}
	// Nodes that the rescued cluster has removed are asked too.
	peers := r.peers(r.n.Map())
	for _, n := range r.n.Map().Nodes {
		if n.Removed {
			peers = append(peers, rescue.Peer{UUID: n.UUID, Addr: n.Addr})
		}
	}
	reports, _ := r.collect(ctx, peers, 0)
	i := slices.IndexFunc(reports, func(rep rescue.Report) bool { return rep.Lease && r.rescuedFrom(&rep) != nil })
	if i < 0 {
		return nil, nil, rescue.Refuse(state.Busy, "no node of the old cluster is in service: start them, or repair the network. "+
			"If they are superseded, see `sheep status` on one of them")
	}
	switch old := &reports[i]; {
	case !old.Member:
		return nil, nil, rescue.Refuse(state.Wrong, "node %s is not a member of the old cluster: it was removed there, or joined only the rescued one. "+
			"Stop it; %s", r.n.addr, state.AfterRemoval)
	case old.Level < state.OldestLevel:
		return nil, nil, rescue.Refuse(state.Wrong, "the old cluster is at level %d: upgrade its nodes, and run `sheep cluster upgrade` there first", old.Level)
	default:
		return old, r.rescuedFrom(old), nil
	}
}

// examine returns the last entry of a copy from before the rescue, and whether its content has
// changed since. It adds the families with changed objects to roots, which may be nil.
func (w *rewind) examine(g *objstore.Group, roots map[objstore.Vid]bool) (before objstore.Number, changed bool) {
	last, starts := g.Last(), g.TermStarts()
	before = last
	if at := slices.IndexFunc(starts, func(n objstore.Number) bool { return n.Term >= w.Floor }); at >= 0 {
		before = objstore.Number{}
		if at > 0 {
			before = objstore.Number{Term: starts[at-1].Term, LSN: starts[at].LSN - 1}
		}
		// A primary begins its term with an empty entry. Any further one may have deleted objects.
		changed = last.LSN > before.LSN+uint64(len(starts)-at)
	}
	err := g.Objects(0, func(o objstore.ObjectInfo) bool {
		if o.Version.Term >= w.Floor {
			if changed = true; roots != nil {
				roots[o.Key.Root()] = true
			}
		}
		return true
	})
	return before, changed || err != nil || before.Term >= w.Floor
}

// drive removes all traces of the rescued cluster from a drive that is not in use yet. It can be
// repeated after a crash.
func (w *rewind) drive(st *objstore.Store) error {
	for _, id := range st.Groups() {
		if err := w.group(st, id); err != nil {
			return err
		}
	}
	for id := range st.Shards().Usage() {
		list, err := st.Shards().List(id)
		if err != nil {
			return err
		}
		var rescued []shard.ID
		for _, e := range list {
			if e.ID.Term >= w.Floor {
				rescued = append(rescued, e.ID)
			}
		}
		if len(rescued) == 0 {
			continue
		}
		if err := st.Shards().Delete(id, rescued); err != nil {
			return err
		}
	}
	return nil
}

// group deletes a copy that has changed since the rescue. Any other copy goes back to its last
// entry from before. It is served only if the old cluster waits for it; otherwise it is a mixture,
// which shortens the resync.
func (w *rewind) group(st *objstore.Store, id objstore.GroupID) error {
	g := st.Group(id)
	before, changed := w.examine(g, nil)
	if changed {
		return st.DropGroup(id) // ordered by `sheep cluster rescue --undo`
	}
	if g.Last() != before {
		if err := g.SetSyncing(); err != nil {
			return err
		}
		if err := g.EndSyncing(before); err != nil {
			return err
		}
	}
	terms := slices.DeleteFunc(g.TermStarts(), func(n objstore.Number) bool { return n.Term >= w.Floor })
	if err := g.SetTermStarts(terms); err != nil || slices.Contains(w.Needed, state.GroupID(id)) {
		return err
	}
	return g.SetSyncing()
}

// rewindKeys lets the old cluster's list of keys replace the rescued cluster's.
func (r *rescuer) rewindKeys() error {
	back := r.file.Load().Rewind
	if back == nil || !back.Keys {
		return nil
	}
	if err := r.n.trust.Outdate(back.Floor); err != nil {
		return err
	}
	return r.change(func(f *rescueFile) error {
		f.Rewind = &rewind{Floor: back.Floor, Needed: back.Needed}
		return nil
	})
}
