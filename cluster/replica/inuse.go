package replica

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// inUse is the agreed map that this node goes by.
type inUse struct {
	cur    atomic.Pointer[view]
	change sync.Mutex // one MapChanged at a time

	mu     sync.Mutex    // guards what follows
	index  uint64        // of the newest map that all groups go by
	raised chan struct{} // closed and replaced when index rises
}

func (u *inUse) init() {
	u.raised = make(chan struct{})
	u.cur.Store(newView(state.New(), nil))
}

func (u *inUse) view() *view { return u.cur.Load() }

// view is a map in use, with what is derived from it.
type view struct {
	m      *state.Map
	chains *sync.Map // vid → []objstore.VidGen, of this directory
	fills  *sync.Map // vid → []*state.VDI, the fills under it; nil: the cluster has none

	changed uint64    // a map index since which no VDI and no transfer has changed
	bases   *sync.Map // vid → the same for one VDI (mapcheck.go)
	frees   func() *state.Frees
}

// newView derives what it cannot take over from the view before, if there is one.
func newView(m *state.Map, old *view) *view {
	v := &view{m: m, chains: new(sync.Map), changed: m.Index, bases: new(sync.Map), frees: sync.OnceValue(m.Frees)}
	if m.HasFills() {
		v.fills = new(sync.Map)
	}
	switch {
	case old == nil:
	case sameVDIs(m.VDIs, old.m.VDIs) && slices.Equal(m.Transfers, old.m.Transfers):
		v.chains, v.changed, v.bases = old.chains, old.changed, old.bases
	default:
		v.keepBases(old)
	}
	return v
}

// MapChanged takes a newer agreed map into use. Maps in between may be left out.
func (e *Engine) MapChanged(m *state.Map) {
	e.inUse.change.Lock()
	defer e.inUse.change.Unlock()
	old := e.inUse.view()
	if m.Index <= old.m.Index && old.m.Index != 0 {
		return
	}
	if old.m.Cluster != "" && m.Cluster != old.m.Cluster {
		e.formatted()
	}
	dirChanged := !sameVDIs(m.VDIs, old.m.VDIs)
	e.codes.follow(m)
	e.inUse.cur.Store(newView(m, old))
	if !sameNodes(m.Nodes, old.m.Nodes) {
		e.nodesChanged(m)
	}
	var b wire.Batch
	e.retireRemoved(old.m, m, &b)
	for _, sg := range m.Groups {
		var was *state.Group
		if m.Cluster == old.m.Cluster {
			was = old.m.Group(sg.ID)
		}
		if was != sg {
			e.group(sg.ID).update(sg, &b)
		} else if dirChanged {
			e.group(sg.ID).unpark(&b)
		}
	}
	b.End()
	e.closings.mapChanged(m)
	e.resyncer.poke()
	e.due.ticker.Rouse()
	e.inUse.everywhere(m.Index)
}

// formatted forgets everything of the cluster before: it was formatted again.
func (e *Engine) formatted() {
	var b wire.Batch
	e.eachGroup(func(g *group) {
		g.mu.Lock()
		g.idle(&b)
		g.fence, g.checked = 0, checked{}
		if g.open() {
			g.drop("from before the format")
		}
		g.mu.Unlock()
	})
	b.End()
	e.holder.DeleteGroups(func(state.GroupID) bool { return true }) // their names will be used again (E1)
}

func sameVDIs(a, b []*state.VDI) bool {
	return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0])
}

func sameNodes(a, b []*state.Node) bool {
	return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0])
}

// everywhere notes that all groups go by the map of this index.
func (u *inUse) everywhere(index uint64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.index = index
	close(u.raised)
	u.raised = make(chan struct{})
}

// waitApplied waits until every group goes by a map of at least this index. A group with an older
// map does not see a change of its set that is decided, and would take it for refused (R9).
func (e *Engine) waitApplied(ctx context.Context, index uint64) error {
	u := &e.inUse
	for {
		u.mu.Lock()
		ch, done := u.raised, u.index >= index
		u.mu.Unlock()
		if done {
			return nil
		}
		select {
		case <-ch:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// chain returns the versions a read of vid may see, newest first.
func (v *view) chain(vid uint32) []objstore.VidGen {
	if c, ok := v.chains.Load(vid); ok {
		return c.([]objstore.VidGen)
	}
	var c []objstore.VidGen
	for id := vid; id != 0; {
		d := v.m.VDI(id)
		if d == nil {
			break
		}
		c = append(c, objstore.VidGen{Vid: objstore.Vid(d.Vid), Gen: d.Gen})
		id = d.Parent
	}
	v.chains.Store(vid, c)
	return c
}

// Index is the index of the map in use: what this engine judges by (R12).
func (e *Engine) Index() uint64 { return e.agreed().Index }
