package replica

import (
	"context"
	"errors"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/stall"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Tenure is this node's time as the primary of one group, as background jobs see it. It lasts
// through changes of the in-sync set. It ends when the node steps down, and does not come back: a
// node that leads the group again has another Tenure. So jobs may compare tenures with ==.
//
// Its methods take the group's lock, and must not be called from a function that runs under it.
type Tenure struct{ l *leading }

// Errors that jobs tell apart.
var (
	// ErrNotPrimary says that the tenure has ended.
	ErrNotPrimary = errNotPrimary
	// ErrLow says that the group has fewer than min-copies in sync (R10).
	ErrLow = errLow
	// ErrLater says that a passing condition is in the way.
	ErrLater = errLater
	// ErrNoCopy says that a block is bad on all in-sync replicas.
	ErrNoCopy = errNoCopy
	// ErrShardsAway says that a stripe cannot be decoded now.
	ErrShardsAway = errShardsAway
	// ErrStripeLost says that waiting for its shards does not help.
	ErrStripeLost = errStripeLost
	// ErrFillLimit says that a drive takes no more of the cluster's own copying (R33).
	ErrFillLimit = errFillLimit
)

var errLow = stall.For(health.ForCopies, errors.New("the placement group has too few copies in sync"))

// State is a tenure at one moment.
type State struct {
	Serves bool         // false: the tenure has ended, and the other fields mean nothing
	Map    *state.Map   // the cluster map in use
	Group  *state.Group // by which the group goes; for a moment it may be older than Map
	Term   uint64       // under which entries are numbered
	Low    bool         // fewer than min-copies are in sync (R10)

	Last    uint64 // the newest entry that has a number
	Durable uint64 // the newest that survives a power cut on every in-sync replica

	// The primary's own copy. It may move to another drive, and the old Data then looks empty.
	Store   *objstore.Store
	Data    *objstore.Group
	Syncing bool // it is incomplete

	// Of the in-sync replicas' drives, while some pool has a code (encoderoom.go).
	Crowded     bool // one has less than twice the guests' reserve free
	AtFillLimit bool // one takes no more of the cluster's own copying (R33)
	Full        bool // one refuses writes

	view *view
}

// MayFree reports whether, by Map, an entry frees nothing that a living VDI reads in a group.
func (s State) MayFree(id state.GroupID, en *objstore.Entry) bool { return s.view.allows(id, en) }

// View is a tenure while the group's lock is held. Every request of the group waits meanwhile, so
// its user must not wait for a drive or the network, and must not keep it.
type View struct {
	State
	l *leading
}

// locked returns the view. mu is held.
func (l *leading) locked() View {
	v := l.e.inUse.view()
	return View{l: l, State: State{
		Serves: l.serves(), Map: v.m, Group: l.agree, Term: l.term, Low: l.low(),
		Last: l.log.last, Durable: l.durable,
		Store: l.local.store, Data: l.local.data, Syncing: l.local.syncing(),
		Crowded: l.anyDrive(flagCrowded), AtFillLimit: l.anyDrive(flagFilled), Full: l.anyFull(), view: v,
	}}
}

// Paused reports whether an object is being copied, or may be replaced, without an entry.
func (v View) Paused(key objstore.Key) bool { return v.l.isPaused(key) }

// ID names the group.
func (t *Tenure) ID() state.GroupID { return t.l.id }

// State describes the tenure as it is now.
func (t *Tenure) State() State {
	t.l.mu.Lock()
	defer t.l.mu.Unlock()
	return t.l.locked().State
}

// Inspect calls f under the group's lock: no entry gets a number, and the state stays true.
func (t *Tenure) Inspect(f func(View)) {
	t.l.mu.Lock()
	defer t.l.mu.Unlock()
	f(t.l.locked())
}

// Commit waits until all entries that have numbers now are on every in-sync replica.
func (t *Tenure) Commit(ctx context.Context) error {
	l := t.l
	l.mu.Lock()
	last := l.log.last
	l.mu.Unlock()
	done := make(chan bool, 1)
	l.whenCommitted(last, func() { done <- true })
	return l.outcome(ctx, done)
}

// Flush is Commit, and then waits until those entries survive a power cut.
func (t *Tenure) Flush(ctx context.Context) error {
	if err := t.Commit(ctx); err != nil {
		return err
	}
	done := make(chan bool, 1)
	t.l.flushNow(func(ok bool) { done <- ok })
	return t.l.outcome(ctx, done)
}

// outcome waits for a commit or a flush. It counts only if a client could be told of it (R10).
func (l *leading) outcome(ctx context.Context, done <-chan bool) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case ok := <-done:
		l.mu.Lock()
		defer l.mu.Unlock()
		switch {
		case !ok || !l.serves():
			return errNotPrimary
		case l.low():
			return errLow
		}
		return nil
	}
}

// FlushAll makes what is committed in many groups durable, with one sync for each drive. It waits a
// bounded time. State.Durable shows the result.
func FlushAll(ctx context.Context, tenures []*Tenure) {
	done := make(chan struct{}, len(tenures))
	var b wire.Batch
	for _, t := range tenures {
		l := t.l
		r := &wire.Request{Kind: wire.KindFlush, Group: uint32(l.id), To: flushFunc(func(bool) { done <- struct{}{} })}
		l.mu.Lock()
		if l.serves() {
			l.flush(r, &b)
		} else {
			l.refuse(r, wire.StatusNotPrimary, &b)
		}
		l.mu.Unlock()
	}
	b.End()
	late := time.After(syncSilenceMax)
	for range tenures {
		select {
		case <-done:
		case <-late:
			return
		case <-ctx.Done():
			return
		}
	}
}

// CheckFrees returns nil if the cluster maps of all in-sync replicas allow these entries. A job
// calls it before it numbers an entry that deletes or merges a layer (R28).
func (t *Tenure) CheckFrees(ctx context.Context, frees ...objstore.Entry) error {
	return t.l.checkFrees(ctx, frees...)
}

// Layer is what one VDI has written to one object, in the primary's copy.
type Layer struct {
	objstore.UnitVersion
	Key  objstore.Key
	Data *objstore.Group
}

// Layers calls f for each layer of the objects that match, until f fails. It leaves out the layer
// of stripe records, which only the encoder changes. An object whose tables are lost ends the call,
// and is fetched from another replica for the next one.
func (t *Tenure) Layers(ctx context.Context, match func(objstore.ObjectInfo) bool, f func(Layer) error) error {
	here, _, err := t.object(ctx, 0)
	if err != nil {
		return err
	}
	listErr := here.data.Objects(0, func(info objstore.ObjectInfo) bool {
		if match(info) {
			o := &objectHere{key: info.Key, store: here.store, data: here.data}
			err = t.eachLayerOf(o, f)
		}
		return err == nil
	})
	return errors.Join(listErr, err)
}

func (t *Tenure) eachLayerOf(o *objectHere, f func(Layer) error) error {
	for r := t.l.e.layers(copyPart); ; {
		u, more, err := o.Part(r)
		if errors.Is(err, objstore.ErrDamaged) {
			return errors.Join(err, t.healer().healObject(o.key)) // for the next attempt
		}
		if err != nil || u == nil {
			return err
		}
		for _, v := range u.Versions {
			if r.After = v.Vid; v.Vid == objstore.RecordVid {
				continue
			}
			if err := f(Layer{v, o.key, o.data}); err != nil {
				return err
			}
		}
		if !more {
			return nil
		}
	}
}

// Read reads neighbouring blocks of one layer from the primary's copy, and their checksums. It
// decodes encoded blocks. A bad block is an *objstore.BlockError.
func (t *Tenure) Read(ctx context.Context, layer Layer, first int, dst []byte, crcs []uint32) error {
	return t.l.readBlocks(ctx, layer.Data, layer.Key, []objstore.VidGen{{Vid: layer.Vid, Gen: layer.Gen}}, first, dst, crcs)
}

// Repair replaces a bad block, or an object whose tables are lost, with another replica's. After a
// nil error the block is worth another read.
func (t *Tenure) Repair(bad *objstore.BlockError) error { return t.healer().heal(bad) }

// Watch calls f, under the group's lock, with each entry that gets a number until stop is called.
// A group has one watcher at a time.
func (t *Tenure) Watch(f func(*objstore.Entry)) (stop func()) {
	g := t.l.group
	set := func(f func(*objstore.Entry)) {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.watcher = f
	}
	set(f)
	return func() { set(nil) }
}

// Seal parks the group's requests for one family until unseal is called (R25). A group has one seal
// at a time. The seal outlasts the tenure: raft may still switch the family to another group, so a
// later tenure of this node must not serve it either.
func (t *Tenure) Seal(root objstore.Vid) (unseal func()) {
	g := t.l.group
	g.mu.Lock()
	defer g.mu.Unlock()
	g.seal = seal{active: true, root: root}
	return func() {
		g.mu.Lock()
		g.seal = seal{}
		g.mu.Unlock()
		var b wire.Batch
		g.unpark(&b)
		b.End()
	}
}

// seal names the family whose requests wait.
type seal struct {
	active bool
	root   objstore.Vid
}

func (s seal) covers(root objstore.Vid) bool {
	return s.active && s.root == root
}
