package objstore

import (
	"fmt"
	"testing"
	"unsafe"
)

// hidesNoLayer checks MayHold against the model. The model tests call it before each step, and
// after each restart or power cut.
func hidesNoLayer(g *Group, m *mGroup) error {
	for key, o := range m.objects {
		for vid, v := range o.vids {
			if g != nil && !g.MayHold(key, []VidGen{{vid, v.gen}}) {
				return fmt.Errorf("object %v has vid %d, which MayHold denies: %w", key, vid, errModel)
			}
		}
	}
	return nil
}

func wantMayHold(t *testing.T, g *Group, key Key, layer VidGen, want bool) {
	t.Helper()
	if g.Loaded(key, nil, false) {
		t.Fatalf("object %v is in memory", key)
	}
	if got := g.MayHold(key, []VidGen{layer}); got != want {
		t.Errorf("MayHold(%v, %v) = %v", key, layer, got)
	}
}

func addLayers(t *testing.T, g *Group, key Key, layers ...VidGen) {
	for _, l := range layers {
		stage(t, g, Entry{Kind: KindWrite, Key: key, Vid: l.Vid, Gen: l.Gen, Data: pattern(l.Gen)})
	}
}

func evict(g *Group, key Key) {
	for range 4 {
		g.s.cachePass(g.objects[key])
	}
}

func TestRule38HintsFollowEveryChange(t *testing.T) {
	a, b, c := VidGen{1, 10}, VidGen{2, 20}, VidGen{3, 30}
	late := VidGen{65, 40} // has the bit of a
	key, all := MakeKey(1, 0), []VidGen{a, b, c, late}
	for name, x := range map[string]struct {
		change Entry // of an object that has a and c
		want   [4]bool
	}{
		"none":       {Entry{Kind: KindTrim, Vid: 2, Gen: 20, Count: 1}, [4]bool{true, false, true}},
		"zeros":      {Entry{Kind: KindZero, Vid: 2, Gen: 20, Count: 1}, [4]bool{true, true, true}},
		"large":      {Entry{Kind: KindWrite, Vid: 65, Gen: 40, Data: fill(1, 8)}, [4]bool{true, false, true, true}},
		"merge":      {Entry{Kind: KindMerge, Vid: 1, Gen: 10, Into: 2, IntoGen: 20}, [4]bool{false, true, true}},
		"merge down": {Entry{Kind: KindMergeDown, Vid: 2, Gen: 20, Into: 3, IntoGen: 30}, [4]bool{true, true}},
		"rollback":   {Entry{Kind: KindDelete, Vid: 3, Gen: 30}, [4]bool{true}},
	} {
		for _, then := range []string{"eviction", "restart", "new catalog", "power cut"} {
			t.Run(name+"/"+then, func(t *testing.T) {
				sim, cfg, s := simStore(t, nil)
				s.SetLevel(hintLevel)
				addLayers(t, s.Group(1), key, a, c)
				addLayers(t, s.Group(1), key+1, all...)
				must(t, s.Checkpoint())
				x.change.Key = key
				stage(t, s.Group(1), x.change)
				if then == "power cut" {
					must(t, s.SyncWait())
					cfg.FS = sim.Cut()
					abandonStore(s)
					s = reopen(t, cfg)
				}
				must(t, s.Checkpoint())
				if evict(s.Group(1), key); then != "eviction" {
					s.checkpoints.rotten.Store(then == "new catalog")
					must(t, s.Close())
					wantSound(t, cfg)
					s = reopen(t, cfg)
				}
				for i, layer := range all {
					wantMayHold(t, s.Group(1), key, layer, x.want[i])
				}
			})
		}
	}
}

// A secondary may become the primary while it defers a write.
func TestRule38DeferredWriteCounts(t *testing.T) {
	_, _, s := simStore(t, nil)
	g, key := s.Group(1), MakeKey(1, 0)
	addLayers(t, g, key, VidGen{1, 10})
	must(t, s.Checkpoint())
	evict(g, key)
	s.deferrals.loading.Lock()
	defer s.deferrals.loading.Unlock()
	e := Entry{Kind: KindWrite, Number: Number{1, 2}, Key: key, Vid: 2, Gen: 20, Count: 1, Data: pattern(1)}
	if e.SumData(); !g.StageDeferred(&e) {
		t.Fatal("the write was not deferred")
	}
	wantMayHold(t, g, key, VidGen{2, 20}, true)
}

// The tables that are left of a damaged object give no hint: its file may be put back.
func TestRule38DamagedTablesGiveNoHint(t *testing.T) {
	sim, cfg, s := simStore(t, nil)
	key := MakeKey(1, 0)
	addLayers(t, s.Group(1), key, VidGen{1, 10}, VidGen{2, 20})
	must(t, s.Close())
	name, bit := s.objectName(s.Group(1).objects[key]), int64(tableSlot(1, 0))*BlockSize*8
	must(t, sim.Flip(name, bit))
	s = reopen(t, cfg)
	s.SetLevel(hintLevel)
	if must(t, s.Group(1).Load(key, nil, false)); !s.Group(1).ObjectDamaged(key) {
		t.Fatal("the object is not damaged")
	}
	s.checkpoints.rotten.Store(true)
	must(t, s.Close(), sim.Flip(name, bit))
	wantMayHold(t, reopen(t, cfg).Group(1), key, VidGen{2, 20}, true)
}

// Release 0.7 wrote the directory. Objects 0 to 2 have vid 1. Object 1 also has vid 2, and so has
// object 2, by a write that a kill left in the journal.
func TestRule38DirectoryOfRelease07(t *testing.T) {
	cfg, layer := simConfig(unpack(t, "testdata/level7.tar.gz")), VidGen{2, 20}
	for _, level := range []int{hintLevel - 1, hintLevel - 1, hintLevel} {
		s := reopen(t, cfg)
		if s.hints.Load() {
			t.Fatal("the catalog has a record that release 0.7 refuses")
		}
		g := s.Group(1)
		wantMayHold(t, g, MakeKey(1, 0), layer, true)
		must(t, s.Checkpoint())
		for i := range uint32(3) {
			must(t, g.Load(MakeKey(1, i), nil, false))
			evict(g, MakeKey(1, i))
			wantMayHold(t, g, MakeKey(1, i), layer, i > 0)
		}
		s.SetLevel(level)
		s.checkpoints.rotten.Store(level < hintLevel)
		must(t, s.Close())
		wantSound(t, cfg)
	}
	g := reopen(t, cfg).Group(1)
	for i := range uint32(3) {
		wantMayHold(t, g, MakeKey(1, i), layer, i > 0)
	}
}

// Go's next size class has 128 bytes.
func TestSizeOfAnObjectAtRest(t *testing.T) {
	if size := unsafe.Sizeof(object{}); size > 112 {
		t.Errorf("an object takes %d bytes", size)
	}
}
