package objstore

import (
	"testing"
	"testing/synctest"
	"time"
)

// These tests cover the calls in which file systems differ (docs/design/file-systems.md).

// The journal's sync runs beside syncfs. Here it ends first, so that its flush does not help.
func TestRule4FlushOfManyFilesEmptiesTheCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim, cfg, s := simStore(t, func(c *Config) { c.OpenFilesMax, c.JournalBytesMax = 100, 16<<20 })
		defer abandonStore(s)
		together := false
		sim.Before(func(op, _ string) error {
			if op == "syncfs" {
				together = true
				time.Sleep(time.Millisecond)
			}
			return nil
		})
		s.sync.round.Lock() // a sync in the background would take some of the files first
		for i := range uint32(syncfsFrom) {
			stage(t, s.Group(1), writeOf(i, fill(1, 4)))
		}
		s.sync.round.Unlock()
		if must(t, s.SyncWait()); !together {
			t.Fatal("the files were synced one by one")
		}
		sim.LoseUnsynced()
		next := after(t, cfg, sim.Cut())
		defer next.Close()
		for i := range uint32(syncfsFrom) {
			wantRead(t, next.Group(1), MakeKey(1, i), firstChain, 0, fill(1, 4))
		}
	})
}

// A store reports the entries that it has replayed as durable.
func TestRule9StartEmptiesTheCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim, cfg, s := simStore(t, nil)
		defer abandonStore(s)
		stage(t, s.Group(1), writeOf(0, fill(1, 4)))
		must(t, s.Commit())
		sim = sim.Kill()
		defer abandonStore(after(t, cfg, sim))
		sim.LoseUnsynced()
		next := after(t, cfg, sim.Cut())
		defer next.Close()
		wantRead(t, next.Group(1), MakeKey(1, 0), firstChain, 0, fill(1, 4))
	})
}
