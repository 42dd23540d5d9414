package node

import (
	"reflect"
	"slices"
	"sync"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// diskWatchers are the clients that follow a few disks through this node (docs/design/views.md).
// One goroutine compares each new map with the last one, and wakes only the watchers that the
// difference concerns. The others look once a second. A watcher always builds its view from the
// whole map, so the comparison decides when a change is sent, and never whether.
type diskWatchers struct {
	n       *Node
	encoder wire.ViewEncoder
	started sync.Once

	mu     sync.Mutex // guards what follows, and the watchers' fields
	latest *state.Map // all scopes have followed it; nil while there are no watchers
	all    map[*wire.Conn]*diskWatcher
}

type diskWatcher struct {
	wake   chan struct{}
	scope  state.Scope
	view   *state.Map // the last that was built; nil while the next one is being built
	awaits uint64     // the client waits for a map of this index; 0: it does not
}

func (w *diskWatcher) rouse() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// watchDisks sends the view of a scope, and then what changes in it. user returns whose view it is
// by a map; nil stands for all rights.
func (k *control) watchDisks(c *wire.Conn, scope state.Scope, user func(*state.Map) (*state.User, error)) error {
	w := k.disks.add(c, scope)
	defer k.disks.remove(c, w)
	var sent, last *state.Map // the view, and the map that it was made from
	for {
		m, scope := k.disks.take(w)
		u, err := user(m)
		if err != nil {
			return errRightsChanged
		}
		if m != last {
			if last != nil && (len(m.Rescues) != len(last.Rescues) || !m.History().Contains(last.History())) {
				sent = nil // the client decides by a whole view whether it may continue
			}
			view := m.DiskView(u, scope)
			if err := k.disks.send(c, sent, view); err != nil {
				return err
			}
			sent, last = view, m
		}
		k.disks.built(w, sent)
		c.Written()
		if !k.nextLook(c, w.wake) {
			return nil
		}
	}
}

func (d *diskWatchers) send(c *wire.Conn, sent, view *state.Map) error {
	change, err := d.encoder.Encode(sent, view)
	if err != nil {
		return err
	}
	h := wire.Header{Kind: wire.KindView, Flags: wire.FlagScope}
	if sent == nil {
		h.Flags |= wire.FlagWhole
	}
	c.Send(&h, change, nil, nil)
	c.Flush()
	return nil
}

func (d *diskWatchers) add(c *wire.Conn, scope state.Scope) *diskWatcher {
	d.started.Do(func() { d.n.life.spawn(d.run) })
	d.mu.Lock()
	defer d.mu.Unlock()
	d.advance()
	w := &diskWatcher{wake: make(chan struct{}, 1), scope: scope.With(d.latest, d.latest.VDIs)}
	if old := d.all[c]; old != nil {
		go c.Close(errTwoWatches)
	}
	d.all[c] = w
	return w
}

func (d *diskWatchers) remove(c *wire.Conn, w *diskWatcher) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.all[c] == w {
		delete(d.all, c)
	}
	if len(d.all) == 0 {
		d.latest = nil
	}
}

// take returns the newest map, and a watcher's scope by that map.
func (d *diskWatchers) take(w *diskWatcher) (*state.Map, state.Scope) {
	d.mu.Lock()
	defer d.mu.Unlock()
	w.view = nil
	d.advance()
	select {
	case <-w.wake: // whatever it was woken for is in this map
	default:
	}
	if w.awaits <= d.latest.Index {
		w.awaits = 0
	}
	return d.latest, w.scope
}

func (d *diskWatchers) built(w *diskWatcher, view *state.Map) {
	d.mu.Lock()
	defer d.mu.Unlock()
	w.view = view
}

// await takes a client's word that it waits for a map of some index.
func (d *diskWatchers) await(c *wire.Conn, meta []byte) {
	var want wire.Moved
	d.mu.Lock()
	defer d.mu.Unlock()
	if w := d.all[c]; w != nil && want.Parse(meta) == nil {
		w.awaits = max(w.awaits, want.Index)
		w.rouse()
	}
}

func (d *diskWatchers) run() {
	sub := d.n.cons.Subscribe()
	defer sub.Cancel()
	for {
		d.mu.Lock()
		if len(d.all) > 0 {
			d.advance()
		}
		d.mu.Unlock()
		select {
		case <-sub.C:
		case <-d.n.life.ctx.Done():
			return
		}
	}
}

// advance brings the scopes to the newest map, and wakes the watchers that it concerns. mu is held.
func (d *diskWatchers) advance() {
	old, m := d.latest, d.n.Map()
	if d.latest = m; old == nil || old == m {
		return
	}
	diff := differenceOf(old, m)
	for _, w := range d.all {
		w.scope = w.scope.With(m, diff.vdis)
		if w.view == nil || w.awaits != 0 || diff.concerns(m, w) {
			w.rouse()
		}
	}
}

// difference is what has changed between two maps.
type difference struct {
	outline  bool         // something that any view may have
	vdis     []*state.VDI // new or changed
	gone     []uint32
	sessions []*state.Session // new, changed or ended
}

// quietFields are the fields of state.Map whose changes wake no watcher: they are compared entry by
// entry, are in no disk's view, or can wait for a second.
var quietFields = []string{"VDIs", "Sessions", "Index", "NextSess", "TrashClock", "Recent", "Epochs", "SpaceHistory",
	"WriteCounts", "BackupTargets", "Acknowledgements", "HostSerials", "ShortNodes"}

var outlineFields = slices.DeleteFunc(reflect.VisibleFields(reflect.TypeFor[state.Map]()), func(f reflect.StructField) bool {
	return !f.IsExported() || slices.Contains(quietFields, f.Name)
})

func differenceOf(old, m *state.Map) (d difference) {
	was, is := reflect.ValueOf(old).Elem(), reflect.ValueOf(m).Elem()
	d.outline = slices.ContainsFunc(outlineFields, func(f reflect.StructField) bool {
		return !reflect.DeepEqual(was.FieldByIndex(f.Index).Interface(), is.FieldByIndex(f.Index).Interface())
	})
	wire.EachChanged(old.VDIs, m.VDIs, func(v *state.VDI) uint64 { return uint64(v.Vid) }, func(was, is *state.VDI) {
		if is == nil {
			d.gone = append(d.gone, was.Vid)
		} else {
			d.vdis = append(d.vdis, is)
		}
	})
	wire.EachChanged(old.Sessions, m.Sessions, func(s *state.Session) uint64 { return s.ID }, func(was, is *state.Session) {
		if is == nil {
			is = was
		}
		d.sessions = append(d.sessions, is)
	})
	return d
}

func (d *difference) concerns(m *state.Map, w *diskWatcher) bool {
	return d.outline ||
		slices.ContainsFunc(d.vdis, func(v *state.VDI) bool { return w.view.VDI(v.Vid) != nil || w.scope.Covers(v) }) ||
		slices.ContainsFunc(d.gone, func(vid uint32) bool { return w.view.VDI(vid) != nil }) ||
		slices.ContainsFunc(d.sessions, func(s *state.Session) bool { return w.view.Session(s.ID) != nil || w.scope.CoversSession(m, s) })
}

// watchRequest is what a client has asked for with KindWatch.
type watchRequest struct {
	at    uint64       // index of the map that it may continue from; 0: it needs a whole one
	scope *state.Scope // nil: it follows the whole cluster
}

// byScope reports whether the client is to get a disk's view of m. A client that has one already
// cannot take commands, so a node that lags refuses it.
func (r watchRequest) byScope(m *state.Map) (bool, error) {
	if r.scope != nil && m.Index < r.at {
		return false, access.ErrBehind
	}
	return r.outgrown(m), nil
}

// outgrown reports whether the client can have a disk's view in place of the whole map.
func (r watchRequest) outgrown(m *state.Map) bool {
	return r.scope != nil && m.Served()
}
