package objstore

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// A writer that obeys the pressure changes far more objects than the budget has room for, faster
// than the checkpoint writes them. A second store halves the share.
func TestTablesKeepTheMemoryBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const share = 200 * tableCost
		memory := NewMemory(2 * share)
		change := func(c *Config) { c.Memory, c.JournalBytesMax, c.OpenFilesMax = memory, 64<<20, 64 }
		sim, _, s := simStore(t, change)
		defer s.Close()
		_, _, other := simStore(t, change)
		sim.Before(func(op, name string) error {
			if op == "write" && strings.Contains(name, "/obj/") {
				time.Sleep(10 * time.Millisecond)
			}
			return nil
		})
		data, most := fill(1, 1), int64(0)
		for i := range uint32(1000) {
			for s.Pressure().Wait {
				time.Sleep(time.Millisecond)
			}
			time.Sleep(s.Pressure().Delay + 100*time.Microsecond)
			stage(t, s.Group(1), Entry{Kind: KindWrite, Key: MakeKey(1, i), Vid: 1, Gen: 1, Data: data})
			most = max(most, s.tables.bytes())
		}
		if most > share*3/2 || most < share/2 {
			t.Errorf("tables took %d bytes of a share of %d", most, share)
		}
		if other.Close(); s.tableCacheMax() <= share {
			t.Errorf("the only store may cache %d bytes of %d", s.tableCacheMax(), 2*share)
		}
	})
}
