package objstore

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

// writeLayer writes a block that tells the vid and the round.
func writeLayer(g *Group, object int, vid Vid, round int) error {
	e := Entry{Kind: KindWrite, Key: MakeKey(1, uint32(object)), Vid: vid, Gen: 1, Count: 1, Data: pattern(uint64(vid)<<16 | uint64(round)),
		Number: Number{1, g.Last().LSN + 1}}
	e.SumData()
	return g.Stage(&e)
}

// readLayer checks that block as a clone of vid 1 sees it.
func readLayer(g *Group, object int, vid Vid, round int) error {
	got := make([]byte, 2*BlockSize)
	err := g.Read(MakeKey(1, uint32(object)), []VidGen{{vid, 1}, {1, 1}}, 0, 2, got, nil, false)
	if err == nil && string(got[:BlockSize]) != string(pattern(uint64(vid)<<16|uint64(round))) {
		err = fmt.Errorf("object %d of vid %d has other data", object, vid)
	}
	return err
}

// storeWithClones has vids 1 to layers in each of some objects, and a cache for a quarter of them.
func storeWithClones(t *testing.T, objects, layers int) (*simfs.FS, *Store) {
	sim, cfg, s := simStore(t, func(c *Config) { c.TableCacheBytes = int64(objects*layers) * tableCost / 4 })
	for object := range objects {
		for vid := range Vid(layers) {
			if err := writeLayer(s.Group(1), object, vid+1, 0); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	return sim, reopen(t, cfg)
}

// TestCloneCostsItsOwnChain: the tables of all clones do not fit into the cache. Once an object has
// been loaded, a request reads at most the tables of its own chain.
func TestCloneCostsItsOwnChain(t *testing.T) { synctest.Test(t, cloneCostsItsOwnChain) }

func cloneCostsItsOwnChain(t *testing.T) {
	const objects, layers = 16, 50
	sim, s := storeWithClones(t, objects, layers)
	synctest.Wait() // the background work after Open moves the cache's clock too
	g := s.Group(1)
	var reads atomic.Int64
	sim.Before(func(op, name string) error {
		if op == "read" && strings.Contains(name, "/obj/") {
			reads.Add(1)
		}
		return nil
	})
	for _, x := range []struct {
		what string
		most int64 // reads of the drive for each object
		do   func(object int) error
	}{
		{"the first read", layers + 2, func(o int) error { return readLayer(g, o, 7, 0) }},
		{"the same read again", 1, func(o int) error { return readLayer(g, o, 7, 0) }},
		{"a read of another clone", 3, func(o int) error { return readLayer(g, o, 8, 0) }},
		{"a write to a third one", 1, func(o int) error { return writeLayer(g, o, 9, 1) }},
		{"a list of the layers", 0, func(o int) error { g.Vids(MakeKey(1, uint32(o))); return nil }},
	} {
		reads.Store(0)
		for object := range objects {
			if err := x.do(object); err != nil {
				t.Fatal(err)
			}
		}
		if n := reads.Load(); n > x.most*objects {
			t.Errorf("%s took %d reads for %d objects, want %d each at most", x.what, n, objects, x.most)
		}
		if n := s.tables.bytes(); n > s.cfg.TableCacheBytes {
			t.Errorf("after %s tables take %d bytes, the bound is %d", x.what, n, s.cfg.TableCacheBytes)
		}
	}
}

// TestBareTablesBesideEverything: readers, a writer, checkpoints and the scrub load and drop the
// tables of the same objects.
func TestBareTablesBesideEverything(t *testing.T) {
	const objects, layers, rounds = 3, 12, 150
	_, s := storeWithClones(t, objects, layers)
	g := s.Group(1)
	var wg sync.WaitGroup
	repeat := func(seed uint64, do func(object int, vid Vid, round int) error) {
		wg.Go(func() {
			r := rand.New(rand.NewPCG(seed, 1))
			for round := range rounds {
				if err := do(r.IntN(objects), Vid(1+r.IntN(layers/2)), round); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	for seed := range uint64(3) {
		repeat(seed, func(object int, vid Vid, _ int) error { return readLayer(g, object, vid, 0) })
	}
	repeat(3, func(object int, vid Vid, round int) error {
		return errors.Join(writeLayer(g, object, vid+layers/2, round), readLayer(g, object, vid+layers/2, round))
	})
	repeat(4, func(int, Vid, int) error { return s.Checkpoint() })
	repeat(5, func(object int, _ Vid, _ int) error {
		g.mu.Lock()
		o := g.objects[MakeKey(1, uint32(object))]
		g.mu.Unlock()
		s.scrubObject(o)
		return nil
	})
	wg.Wait()
	if m := s.Metrics(); m.ObjectsDamaged+m.BadBlocks+m.ScrubBad != 0 {
		t.Errorf("damage was found: %+v", m)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	wantSound(t, s.cfg)
}

// bareRotOnce corrupts the place that holds a bare table. The older table in the other place must
// not be taken for it (rule 2).
func bareRotOnce(misdirected bool) error {
	return withSimStore(func(*Config) {}, func(sim *simfs.FS, s *Store) error {
		g := s.Group(1)
		for round := range 2 {
			if err := errors.Join(writeLayer(g, 0, 1, round), writeLayer(g, 0, 2, round), s.Checkpoint()); err != nil {
				return err
			}
		}
		o := g.objects[MakeKey(1, 0)]
		s.cachePass(o)
		s.cachePass(o)
		v := o.t.find(2)
		if v.cells != nil {
			return errors.New("the table is not bare")
		}
		place := int64(tableSlot(v.chunk, o.t.chunks[v.chunk].side)) * BlockSize
		var err error
		if misdirected { // the place holds the older table, intact
			b := make([]byte, tableBytes)
			o.file.f.ReadAt(b, int64(tableSlot(v.chunk, o.t.chunks[v.chunk].next()))*BlockSize)
			_, err = o.file.f.WriteAt(b, place)
		} else {
			err = sim.Flip(s.objectName(o), (place+1000)*8)
		}
		if err != nil {
			return err
		}
		if err := readLayer(g, 0, 2, 1); !errors.Is(err, ErrDamaged) {
			return fmt.Errorf("a read through a corrupt table: %v", err)
		}
		return nil
	})
}

func TestRule2CorruptBareTable(t *testing.T) {
	if err := errors.Join(bareRotOnce(false), bareRotOnce(true)); err != nil {
		t.Fatal(err)
	}
}

// However hard others press on the cache, a caller gets to use the tables that were read for it.
// Else callers that drop each other's tables never end.
func TestLoadedTablesStayUntilTheirFirstUse(t *testing.T) {
	const objects, layers, rounds = 2, 2, 2000
	_, s := storeWithClones(t, objects, layers)
	var over atomic.Bool
	var others sync.WaitGroup
	defer others.Wait()
	defer over.Store(true)
	others.Go(func() {
		for !over.Load() {
			s.cacheShrink(nil)
			runtime.Gosched()
		}
	})
	for i := range rounds {
		before := s.counters.loads.Load()
		if err := s.Group(1).Load(MakeKey(1, uint32(i%objects)), []VidGen{{2, 1}, {1, 1}}, false); err != nil {
			t.Fatal(err)
		}
		if n := s.counters.loads.Load() - before; n > layers {
			t.Fatalf("%d loads for %d layers", n, layers)
		}
	}
}
