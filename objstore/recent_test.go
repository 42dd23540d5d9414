package objstore

import (
	"slices"
	"testing"
)

// wantChanged compares with a list of blocks.
func wantChanged(t *testing.T, g *Group, key Key, lsn uint64, want ...int) {
	t.Helper()
	changed := g.ChangedSince(key, lsn)
	if changed == nil {
		t.Fatalf("the changes since %d are not known at %v", lsn, g.Last())
	}
	var got []int
	for b, is := range changed {
		if is {
			got = append(got, b)
		}
	}
	if !slices.Equal(got, want) {
		t.Fatalf("changed since %d: %v, want %v", lsn, got, want)
	}
}

func wantForgotten(t *testing.T, g *Group, key Key, lsn uint64, after string) {
	t.Helper()
	if g.ChangedSince(key, lsn) != nil {
		t.Fatalf("the changes since %d count as known %s", lsn, after)
	}
}

func TestChangedSince(t *testing.T) {
	cfg := testConfig(t)
	s := openNew(t, cfg)
	g, key := s.Group(1), MakeKey(1, 5)
	stage(t, g, Entry{Kind: KindWrite, Key: key, Vid: 1, First: 3, Data: fill(1, 2)})
	stage(t, g, Entry{Kind: KindWrite, Key: MakeKey(2, 5), Vid: 2, First: 9, Data: fill(2, 1)})
	stage(t, g, Entry{Kind: KindNoop})
	stage(t, g, Entry{Kind: KindZero, Key: key, Vid: 7, First: 1023, Count: 1})
	stage(t, g, Entry{Kind: KindTrim, Key: key, Vid: 1, First: 4, Count: 1})
	wantChanged(t, g, key, 0, 3, 4, 1023)
	wantChanged(t, g, key, 1, 4, 1023)
	wantChanged(t, g, key, 5)
	wantForgotten(t, g, key, 6, "beyond the last entry")

	if err := s.SyncWait(); err != nil {
		t.Fatal(err)
	}
	abandonStore(s)
	s = reopen(t, cfg)
	g = s.Group(1)
	wantChanged(t, g, key, 1, 4, 1023)

	stage(t, g, Entry{Kind: KindMerge, Key: key, Vid: 1, Into: 7})
	if slices.Contains(g.ChangedSince(key, 5)[:], false) {
		t.Error("a merge may change any block")
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	g = reopen(t, cfg).Group(1)
	wantForgotten(t, g, key, 5, "without their journal")
	wantChanged(t, g, key, 6)
}

func TestChangedSinceReachesBackSoFar(t *testing.T) {
	g, key := openNew(t, testConfig(t)).Group(1), MakeKey(1, 0)
	for i := range 2*recentMax + 10 {
		e := Entry{Kind: KindNoop}
		if i%recentMax == 10 {
			e = Entry{Kind: KindZero, Key: key, Vid: 1, First: uint16(i / recentMax), Count: 1}
		}
		stage(t, g, e)
	}
	oldest := g.Last().LSN - recentMax
	wantChanged(t, g, key, oldest, 1)
	wantChanged(t, g, key, oldest+1)
	wantForgotten(t, g, key, oldest-1, "beyond the ring")
	if n := cap(g.recent.ring); n != recentMax {
		t.Errorf("the ring has room for %d changes", n)
	}
}

// A resync changes objects without entries.
func TestChangedSinceForgets(t *testing.T) {
	key := MakeKey(1, 0)
	for name, change := range map[string]func(*Group) error{
		"during a resync": (*Group).SetSyncing,
		"after a resync": func(g *Group) error {
			if err := g.SetSyncing(); err != nil {
				return err
			}
			return g.EndSyncing(g.Last())
		},
		"after a deletion": func(g *Group) error { return g.DeleteObject(key) },
		"after a copy": func(g *Group) error {
			c, err := g.NewCopy(key)
			if err != nil {
				return err
			}
			return c.Install(&Unit{Key: key, Version: g.Last(), Versions: []UnitVersion{{Vid: 1}}})
		},
	} {
		g := openNew(t, testConfig(t)).Group(1)
		stage(t, g, Entry{Kind: KindZero, Key: key, Vid: 1, Count: 1})
		stage(t, g, Entry{Kind: KindNoop})
		wantChanged(t, g, key, 1)
		if err := change(g); err != nil {
			t.Fatal(err)
		}
		wantForgotten(t, g, key, 1, name)
		wantForgotten(t, g, key, 2, name)
	}
}
