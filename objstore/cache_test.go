package objstore

import (
	"maps"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

func TestTablesStayUntilTheMachineNeedsTheMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const objects = 50
		memory := NewMemory(5 * keptPart * tableCost) // less the part for staged records
		_, s := level3Store(t, func(c *Config) { c.Memory, c.CheckpointInterval = memory, time.Minute })
		for object := range objects {
			writeLayers(t, s, object, 1, 0)
		}
		wantTables := func(when string, want int64) {
			t.Helper()
			if n := s.Metrics().TablesCached; n != want {
				t.Errorf("%s: %d tables in memory, want %d", when, n, want)
			}
		}
		time.Sleep(time.Hour)
		wantTables("after an idle hour", objects)
		for _, step := range []struct{ yield, dropped, kept int64 }{{10, 10, 40}, {1000, 36, 4}, {-10, 0, 14}, {-1000, 0, objects}} {
			if n := memory.Yield(step.yield * tableCost); n != step.dropped*tableCost {
				t.Errorf("%+v: %d tables were dropped", step, n/tableCost)
			}
			for object := range objects {
				must(t, readLayer(s.Group(1), object, 1, 0))
			}
			wantTables("after reading all", step.kept)
		}
	})
}

func TestIdleTablesKeepNothingThatIsNotCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := coldStore(t, 1, 1)
		g := s.Group(1)
		must(t, writeLayer(g, 0, 1, 0))
		wantRead(t, g, MakeKey(1, 0), []VidGen{{5, 1}, {4, 1}, {3, 1}, {2, 1}, {1, 1}}, 0, pattern(1<<16))
		time.Sleep(2 * sweepIntervals * s.cfg.CheckpointInterval)
		synctest.Wait()
		if kept := g.objects[MakeKey(1, 0)].t; kept.resolved != nil || cap(kept.slots.superseded) > 0 {
			t.Errorf("resolved: %v; room for %d superseded runs", kept.resolved != nil, cap(kept.slots.superseded))
		}
	})
}

func TestRule25WriteReplacesATableThatRottedWhileItWasCached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim, s := coldStore(t, 1, 1)
		f, err := sim.Open(s.groupDir(1) + "/" + MakeKey(1, 0).String())
		must(t, err, readLayer(s.Group(1), 0, 1, 0))
		_, err = f.WriteAt([]byte("rot"), int64(tableSlot(0, 0))*BlockSize+1000)
		time.Sleep(2 * patchTrust)
		must(t, err, f.Close(), writeLayer(s.Group(1), 0, 1, 1), s.Close())
		must(t, readLayer(reopen(t, s.cfg).Group(1), 0, 1, 1))
	})
}

// callsOf counts the calls to objects' files that f causes.
func callsOf(sim *simfs.FS, f func()) map[string]int {
	var mu sync.Mutex
	calls := map[string]int{}
	sim.Before(func(op, name string) error {
		mu.Lock()
		defer mu.Unlock()
		if strings.Contains(name, "/obj/") {
			calls[op]++
		}
		return nil
	})
	defer sim.Before(nil)
	f()
	synctest.Wait()
	return calls
}

// Each "willread" is a request to the drive. The reads that follow find their pages in the cache.
func TestCallsOfAFirstTouch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim, s := coldStore(t, 3, 1)
		g := s.Group(1)
		read := func() { wantRead(t, g, MakeKey(1, 0), []VidGen{{1, 1}}, 0, pattern(1<<16)) }
		type calls = map[string]int
		load := calls{"open": 1, "willread": 1, "size": 1, "read": 2}
		for _, step := range []struct {
			name string
			do   func()
			want calls
		}{
			{"a first read", read, calls{"open": 1, "willread": 2, "size": 1, "read": 3}},
			{"a later read", read, calls{"read": 1}},
			{"a later write", func() { must(t, writeLayer(g, 0, 1, 1)) }, nil},
			{"its checkpoint", func() { must(t, s.Checkpoint()) }, calls{"write": 1, "sync": 1}},
			{"a first write", func() { must(t, writeLayer(g, 1, 1, 1)) }, load},
			{"a deferred write and its flush", func() { mustDefer(t, g, 2, 1, 1); must(t, s.SyncWait()) }, nil},
			{"its load", func() { time.Sleep(deferredFor) }, load},
		} {
			if got := callsOf(sim, step.do); !maps.Equal(got, step.want) {
				t.Errorf("%s: calls %v, want %v", step.name, got, step.want)
			}
		}
	})
}
