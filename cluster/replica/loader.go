package replica

import (
	"sync"
	"sync/atomic"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// R29: no goroutine reads the drive while it holds a group's lock or serves a connection. Work that
// needs tables from the drive is set aside: a request on the primary (loading.go), a message on a
// secondary (backlog.go). Goroutines load the tables meanwhile, many at once.

const (
	// loadsMax is how many loads a drive is given at once.
	loadsMax = 64
	// preloadsMax bounds the goroutines of a drive that load ahead. Further hints are ignored.
	preloadsMax = 4 * loadsMax
)

// tables names what a request or an entry needs in memory.
type tables struct {
	key   objstore.Key
	chain []objstore.VidGen
	file  bool // the object's file has to be open, too

	first, count int // the blocks of a request; without any, all of the chain is needed
}

// tablesOf is what staging an entry needs.
func tablesOf(en *objstore.Entry, store *objstore.Store) tables {
	other := en.Into
	if en.Kind == objstore.KindEncoded {
		other = objstore.RecordVid
	}
	return tables{key: en.Key, chain: []objstore.VidGen{{Vid: en.Vid}, {Vid: other}}, file: store.Large(en.DataLen())}
}

// in says that a copy of a group has the tables in memory.
func (t tables) in(data *objstore.Group) bool {
	if t.count > 0 {
		return data.BlocksLoaded(t.key, t.chain, t.first, t.count, t.file)
	}
	return data.Loaded(t.key, t.chain, t.file)
}

func (t tables) load(data *objstore.Group) error {
	if t.count > 0 {
		return data.LoadBlocks(t.key, t.chain, t.first, t.count, t.file)
	}
	return data.Load(t.key, t.chain, t.file)
}

// loader bounds the goroutines that wait for one drive, and loads its tables. Drives share no
// places, so a busy one delays no request for another (R41).
type loader struct {
	slots    chan struct{} // loads of tables
	readers  *readers      // reads of cold blocks
	repairs  chan struct{} // requests that met a bad block; they also wait for other nodes
	preloads atomic.Int32

	mu      sync.Mutex
	running map[objstore.Key]chan struct{} // closed when the object's load has ended
}

func (d *disks) loader(s *objstore.Store) *loader {
	v, ok := d.loaders.Load(s)
	if !ok {
		v, _ = d.loaders.LoadOrStore(s, &loader{slots: make(chan struct{}, loadsMax), readers: newReaders(),
			repairs: make(chan struct{}, readersMax), running: map[objstore.Key]chan struct{}{}})
	}
	return v.(*loader)
}

// growStack gives a new goroutine the stack that a load takes. Growing it step by step, deep in the
// store, takes longer than decoding the table (bench large).
//
//go:noinline
func growStack(i int) byte {
	var frame [10 << 10]byte
	return frame[i]
}

// load brings tables into memory. Callers that need the same object take turns, so that it is read
// once. An error is dropped: the call that needs the tables meets it again, and reports it.
func (ld *loader) load(data *objstore.Group, t tables) {
	growStack(0)
	done := make(chan struct{})
	ld.mu.Lock()
	before := ld.running[t.key]
	ld.running[t.key] = done
	ld.mu.Unlock()
	if before != nil {
		<-before
	}
	if !t.in(data) {
		ld.slots <- struct{}{}
		_ = t.load(data)
		<-ld.slots
	}
	ld.mu.Lock()
	if ld.running[t.key] == done {
		delete(ld.running, t.key)
	}
	ld.mu.Unlock()
	close(done)
}

// load waits until the tables for an entry are in memory. mu is not held.
func (g *group) load(en *objstore.Entry) {
	g.mu.Lock()
	store, data := g.local.store, g.local.data
	g.mu.Unlock()
	if data == nil {
		return
	}
	if t := tablesOf(en, store); !t.in(data) {
		g.e.disks.loader(store).load(data, t)
	}
}

// preload starts to load the tables for an entry that will be staged soon. mu is not held.
func (g *group) preload(en *objstore.Entry) {
	g.mu.Lock()
	defer g.mu.Unlock()
	store, data := g.local.store, g.local.data
	if data == nil || tablesOf(en, store).in(data) {
		return
	}
	ld, t := g.e.disks.loader(store), tablesOf(en, store)
	if ld.preloads.Add(1) > preloadsMax {
		ld.preloads.Add(-1)
		return
	}
	g.e.wg.Go(func() {
		defer ld.preloads.Add(-1)
		ld.load(data, t)
	})
}

// announce tells the secondaries that a change of an object will follow. They probably lack its
// tables if the primary does, and then load them at the same time. mu is held.
func (l *leading) announce(io *wire.IO, b *wire.Batch) {
	invariant.Held(&l.mu)
	meta := (&wire.Block{Key: io.Key, Vid: io.Vid}).Append(nil)
	for _, m := range l.members {
		if m.inSync() && m.conn != nil {
			m.conn.Send(&wire.Header{Kind: wire.KindPreload, Group: uint32(l.id), Term: l.term}, meta, nil, nil)
			b.Flush(m.conn)
		}
	}
}

// announced is the secondary's end of announce. The hint changes nothing but the cache, so its term
// is not checked. It has no answer.
func (e *Engine) announced(f *wire.Frame) {
	var m wire.Block
	if id := state.GroupID(f.Group); m.Parse(f.Meta) == nil && e.agreed().Group(id) != nil {
		e.group(id).preload(&objstore.Entry{Key: objstore.Key(m.Key), Vid: m.Vid})
	}
}
