package objstore

import (
	"slices"
	"sync"
	"time"
)

// A small write needs only the journal to be safe. So one for an object whose tables are not in
// memory can be deferred (rule 37): it is journaled at once, and applied when the tables are
// loaded, as a replay would do it. Nobody sees the tables before that, and no checkpoint takes its
// cut while a write is deferred.

const (
	// deferredObjectsMax bounds the loads that a checkpoint has to wait for.
	deferredObjectsMax = 256
	deferredWritesMax  = 16 // of one object
	// Loads are gathered for deferredFor, so that they share their wake-ups (bench large).
	deferredFor     = 100 * time.Millisecond
	deferredLoaders = 8
)

// deferredWrite is a write that the journal has, and the object's tables lack. All of one object
// are for the same layer.
type deferredWrite struct {
	entry Entry // without its data
	at    place
}

// deferrals lists the objects of a store that have to be loaded.
type deferrals struct {
	loading ioMutex // held while they are loaded, and by a checkpoint until it has its cut
	wake    chan struct{}

	mu      sync.Mutex // guards what follows; taken after a group's
	objects []*object
	closed  bool // a checkpoint waits for its cut
}

// StageDeferred is StagePromised for an entry whose object is not Loaded. It does not read the
// drive, and so does not notice lost tables. If it returns false, nothing was staged: the caller
// has to use Load and StagePromised, which also reports any error.
func (g *Group) StageDeferred(e *Entry) bool {
	s := g.s
	if e.Kind != KindWrite || e.concernsStripes() || s.Large(len(e.Data)) || e.Validate() != nil || len(e.Data) != e.DataLen() {
		return false
	}
	// The space for the object's tables is promised only after the load.
	if s.Space().NearFull || g.admit(e, false, (*Store).Space) != nil {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	o := g.objects[e.Key]
	if !g.mayDefer(o, e) || len(g.deferred[o]) == 0 && !s.deferrals.add(o) {
		return false
	}
	at, err := s.journal.appendEntry(g.id, e)
	if err != nil {
		return false
	}
	g.willChange(at)
	g.advance(e)
	w := deferredWrite{*e, at}
	w.entry.CRCs, w.entry.Data = slices.Clone(e.CRCs), nil
	if g.deferred == nil {
		g.deferred = map[*object][]deferredWrite{}
	}
	g.deferred[o] = append(g.deferred[o], w)
	g.countDeferred(e, 1)
	s.counters.staged.Add(1)
	s.sync.turns.small.Store(true)
	s.sync.journalTurns.staged(e)
	return true
}

// mayDefer holds mu.
func (g *Group) mayDefer(o *object, e *Entry) bool {
	if o == nil || o.t != nil || g.suspects > 0 || g.miscounted || g.syncing || g.next(e.Number) != nil {
		return false
	}
	if u := g.usage[e.Vid]; u != nil && u.Objects != 0 && u.Gen != e.Gen { // rule 11
		return false
	}
	list := g.deferred[o]
	return len(list) == 0 || len(list) < deferredWritesMax && list[0].entry.Vid == e.Vid
}

// countDeferred counts a write as if it made a new table, so that its layer never seems to be empty
// (rule 18). Holds mu.
func (g *Group) countDeferred(e *Entry, d int64) {
	u := g.usageOf(e.Vid, e.Gen)
	u.Objects += d
	u.Present += d * int64(e.Count)
	g.s.space.unplaced.Add(d * int64(e.Count))
}

// deferredLayer is the layer of the object's deferred writes, or 0. Holds the group's mutex.
func (o *object) deferredLayer() Vid {
	if list := o.g.deferred[o]; len(list) > 0 {
		return list[0].entry.Vid
	}
	return 0
}

// newest is the object's version with its deferred writes. Holds the group's mutex.
func (o *object) newest() Number {
	if list := o.g.deferred[o]; len(list) > 0 {
		return list[len(list)-1].entry.Number
	}
	return o.version
}

// applyDeferred completes tables that were just loaded. Holds the group's mutex.
func (o *object) applyDeferred() {
	g := o.g
	for _, w := range g.deferred[o] {
		o.willChange()
		if o.check(&w.entry) == nil {
			o.apply(&w.entry, w.at.pos, w.at.cell)
		} else { // the primary's object is another
			o.version = w.entry.Number
			g.s.tableDamaged(o)
		}
		g.countDeferred(&w.entry, -1)
	}
	delete(g.deferred, o)
}

// add returns false if no further object may be deferred now.
func (d *deferrals) add(o *object) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed || len(d.objects) >= deferredObjectsMax {
		return false
	}
	if d.objects = append(d.objects, o); len(d.objects) == 1 || len(d.objects) == deferredObjectsMax/2 {
		poke(d.wake)
	}
	return true
}

func (d *deferrals) setClosed(closed bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.closed = closed
}

// deferredLoop is the goroutine that loads the objects of deferred writes.
func (s *Store) deferredLoop() {
	d := &s.deferrals
	for {
		select {
		case <-s.disk.ended:
			return
		case <-d.wake:
		}
		select {
		case <-s.disk.ended:
			return
		case <-d.wake:
		case <-time.After(deferredFor):
		}
		d.loading.Lock()
		_ = s.loadDeferred() // it is tried again, and the next checkpoint reports the error
		d.loading.Unlock()
	}
}

// loadDeferred loads the objects that are listed now. The caller holds loading.
func (s *Store) loadDeferred() error {
	d := &s.deferrals
	d.mu.Lock()
	var work []func() error
	for _, o := range d.objects {
		work = append(work, func() error {
			o.g.mu.Lock()
			defer o.g.mu.Unlock()
			return s.load(o, need{})
		})
	}
	d.mu.Unlock()
	err := parallel(work, deferredLoaders)
	d.mu.Lock()
	defer d.mu.Unlock()
	if err == nil {
		d.objects = slices.Delete(d.objects, 0, len(work))
	}
	if len(d.objects) > 0 {
		poke(d.wake)
	}
	return err
}

// withoutDeferred calls cut when no write is deferred, and defers none meanwhile.
func (s *Store) withoutDeferred(cut func()) error {
	d := &s.deferrals
	d.setClosed(true)
	defer d.setClosed(false)
	d.loading.Lock()
	defer d.loading.Unlock()
	err := s.loadDeferred()
	if err == nil {
		cut()
	}
	return err
}
