package objstore

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

// coldStore has objects in group 1, and none of their tables in memory.
func coldStore(t *testing.T, objects, layers int) (*simfs.FS, *Store) {
	sim, s := level3Store(t, func(c *Config) { c.JournalBytesMax = 8 << 20 })
	s.SetLevel(reachLevel)
	for object := range objects {
		writeLayers(t, s, object, layers, 0)
	}
	must(t, s.Close())
	s = reopen(t, s.cfg)
	s.SetLevel(reachLevel)
	return sim, s
}

// layerEntry is the entry that writeLayer would stage.
func layerEntry(g *Group, object int, vid Vid, round int) *Entry {
	e := &Entry{Kind: KindWrite, Key: MakeKey(1, uint32(object)), Vid: vid, Gen: 1, Count: 1,
		Data: pattern(uint64(vid)<<16 | uint64(round)), Number: Number{1, g.Last().LSN + 1}}
	e.SumData()
	return e
}

func mustDefer(t *testing.T, g *Group, object int, vid Vid, round int) {
	t.Helper()
	if !g.StageDeferred(layerEntry(g, object, vid, round)) {
		t.Fatalf("the write to object %d was not deferred", object)
	}
}

func TestRule37DeferredWriteIsLikeAnyOther(t *testing.T) {
	powerCut := func(t *testing.T, sim *simfs.FS, s *Store) *Store {
		cfg := s.cfg
		cfg.FS = sim.Cut()
		abandonStore(s)
		return reopen(t, cfg)
	}
	events := map[string]func(*testing.T, *simfs.FS, *Store) *Store{
		"nothing": func(_ *testing.T, _ *simfs.FS, s *Store) *Store { return s },
		"time":    func(_ *testing.T, _ *simfs.FS, s *Store) *Store { time.Sleep(2 * deferredFor); return s },
		"restart": func(t *testing.T, _ *simfs.FS, s *Store) *Store { must(t, s.Close()); return reopen(t, s.cfg) },
		"flush and power cut": func(t *testing.T, sim *simfs.FS, s *Store) *Store {
			must(t, s.SyncWait())
			return powerCut(t, sim, s)
		},
		"checkpoint and power cut": func(t *testing.T, sim *simfs.FS, s *Store) *Store {
			must(t, s.Checkpoint())
			return powerCut(t, sim, s)
		},
		"no descriptors": func(t *testing.T, sim *simfs.FS, s *Store) *Store {
			until := time.Now().Add(time.Minute)
			sim.Before(func(op, name string) error {
				if op == "open" && strings.Contains(name, "/obj/") && time.Now().Before(until) {
					return syscall.EMFILE
				}
				return nil
			})
			for s.Checkpoint() != nil && s.Err() == nil {
				time.Sleep(10 * time.Second)
			}
			return powerCut(t, sim, s)
		},
	}
	for name, event := range events {
		// An object of five layers has an index. Vid 9 is a new layer.
		for _, c := range []struct {
			layers int
			vid    Vid
		}{{1, 1}, {1, 9}, {5, 3}, {5, 9}} {
			t.Run(fmt.Sprint(name, c), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					sim, s := coldStore(t, 1, c.layers)
					mustDefer(t, s.Group(1), 0, c.vid, 1)
					mustDefer(t, s.Group(1), 0, c.vid, 2)
					last := s.Group(1).Last()
					s = event(t, sim, s)
					g, listed := s.Group(1), Number{}
					must(t, g.Objects(last.LSN-1, func(o ObjectInfo) bool { listed = o.Version; return true }))
					if v := g.VersionOf(MakeKey(1, 0)); v != last || listed != last || !g.MayHoldLayer(c.vid) {
						t.Errorf("version %v, listed as %v, want %v; usage %+v", v, listed, last, g.Used(c.vid))
					}
					must(t, readLayer(g, 0, c.vid, 2), verifyStore(s))
					if u := g.Used(c.vid); u != (Usage{Gen: 1, Objects: 1, Present: 1}) {
						t.Errorf("usage %+v", u)
					}
					must(t, s.Close())
					wantSound(t, s.cfg)
				})
			})
		}
	}
}

func TestRule37WhatIsNotDeferred(t *testing.T) {
	for name, change := range map[string]func(*testing.T, *Group, *Entry){
		"a trim":             func(_ *testing.T, _ *Group, e *Entry) { e.Kind, e.CRCs, e.Data = KindTrim, nil, nil },
		"a large write":      func(_ *testing.T, _ *Group, e *Entry) { e.Count, e.Data = 16, make([]byte, 16*BlockSize); e.SumData() },
		"another generation": func(_ *testing.T, _ *Group, e *Entry) { e.Gen++ },
		"a gap":              func(_ *testing.T, _ *Group, e *Entry) { e.Number.LSN++ },
		"a second layer":     func(t *testing.T, g *Group, e *Entry) { mustDefer(t, g, 0, 2, 1); e.Number.LSN++ },
		"too many writes": func(t *testing.T, g *Group, e *Entry) {
			for range deferredWritesMax {
				mustDefer(t, g, 0, 1, 1)
				e.Number.LSN++
			}
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			_, s := coldStore(t, 1, 1)
			g := s.Group(1)
			e := layerEntry(g, 0, 1, 1)
			change(t, g, e)
			if last := g.Last(); g.StageDeferred(e) || g.Last() != last {
				t.Errorf("%s was deferred", name)
			}
		})
	}
}

func TestRule37LostFileAndDroppedGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim, s := coldStore(t, 2, 1)
		g := s.Group(1)
		must(t, sim.Remove(s.groupDir(1)+"/"+MakeKey(1, 0).String()))
		mustDefer(t, g, 0, 1, 1)
		mustDefer(t, g, 1, 1, 1)
		if err := readLayer(g, 0, 1, 1); !errors.Is(err, ErrDamaged) {
			t.Errorf("an object without a file reads with %v", err)
		}
		must(t, s.DropGroup(1), s.Checkpoint(), verifyStore(s))
	})
}

// Writes arrive during every phase of checkpoints, and faster than the drive loads tables.
func TestRule37BesideCheckpoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const objects = 2 * deferredObjectsMax
		sim, s := coldStore(t, objects, 1)
		sim.Before(func(op, _ string) error {
			if op == "read" || op == "sync" {
				time.Sleep(5 * time.Millisecond)
			}
			return nil
		})
		var wg sync.WaitGroup
		g, deferred := s.Group(1), 0
		for object := range objects {
			if e := layerEntry(g, object, 1, 1); g.StageDeferred(e) {
				deferred++
			} else {
				must(t, g.Stage(e))
			}
			if object == deferredObjectsMax && deferred != deferredObjectsMax {
				t.Errorf("%d objects were deferred at once", deferred)
			}
			if object > deferredObjectsMax {
				if time.Sleep(10 * time.Millisecond); object%64 == 8 {
					s.checkpoints.rotten.Store(true) // for a complete catalog
					wg.Go(func() { _ = s.Checkpoint() })
				}
			}
		}
		wg.Wait()
		must(t, s.SyncWait())
		cfg := s.cfg
		cfg.FS = sim.Cut()
		abandonStore(s)
		s = reopen(t, cfg)
		for object := range objects {
			must(t, readLayer(s.Group(1), object, 1, 1))
		}
		must(t, s.Close())
		wantSound(t, cfg)
	})
}
