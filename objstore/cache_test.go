package objstore

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestUnusedTablesLeaveMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const objects, floor = 50, 4
		_, _, s := simStore(t, func(c *Config) {
			c.TableCacheBytes, c.CheckpointInterval = floor*ageFloor*tableCost, time.Second
		})
		g, data := s.Group(1), fill(1, 1)
		for i := range uint32(objects) {
			stage(t, g, Entry{Kind: KindWrite, Key: MakeKey(1, i), Vid: 1, Gen: 1, Data: data})
		}
		read := func(i uint32) *tables {
			wantRead(t, g, MakeKey(1, i), []VidGen{{1, 1}}, 0, data)
			g.mu.Lock()
			defer g.mu.Unlock()
			return g.objects[MakeKey(1, i)].t
		}
		used := read(0)
		for range 5 * ageIntervals {
			time.Sleep(time.Second)
			if read(0) != used {
				t.Fatal("a table in use was dropped")
			}
		}
		if n := s.tables.count.Load(); n != floor {
			t.Errorf("%d tables in memory, want %d", n, floor)
		}
		for i := range uint32(objects) {
			read(i)
		}
	})
}
