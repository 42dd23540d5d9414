package objstore

import (
	"errors"
	"slices"
	"testing"
)

// The rewound log and the mark of a mixture are there together, however the store is opened.
func TestRewind(t *testing.T) {
	for name, again := range reopenings {
		t.Run(name, func(t *testing.T) {
			cfg := testConfig(t)
			s, key := openNew(t, cfg), MakeKey(1, 0)
			for _, n := range []Number{{1, 1}, {1, 2}, {1, 3}, {4, 4}} {
				if err := s.Group(1).Stage(&Entry{Number: n, Kind: KindZero, Key: key, Vid: 1, Count: 1}); err != nil {
					t.Fatal(err)
				}
			}
			if err := s.Group(1).Rewind(Number{1, 2}); err != nil {
				t.Fatal(err)
			}
			g := again(t, s, cfg).Group(1)
			if g.Last() != (Number{1, 2}) || !g.Syncing() || !slices.Equal(g.TermStarts(), []Number{{1, 1}}) {
				t.Errorf("the log ends at %v with the terms %v; it is a mixture: %v", g.Last(), g.TermStarts(), g.Syncing())
			}
			if v := g.VersionOf(key); v != (Number{4, 4}) {
				t.Errorf("the object has the version %v", v)
			}
		})
	}
}

func TestAheadOfLog(t *testing.T) {
	key := MakeKey(1, 0)
	install := func(version Number) func(*Group) error {
		return func(g *Group) error {
			c, err := g.NewCopy(key)
			if err != nil {
				return err
			}
			return c.Install(&Unit{Key: key, Version: version, Versions: []UnitVersion{{Vid: 1}}})
		}
	}
	for name, c := range map[string]struct {
		resync func(*Group) error
		ahead  bool
	}{
		"no change":            {func(*Group) error { return nil }, false},
		"a version of the log": {install(Number{1, 1}), false},
		"a later version":      {install(Number{1, 3}), true},
		"a deletion":           {func(g *Group) error { return g.DeleteObject(key) }, true},
		"a rewound log":        {func(g *Group) error { return g.Rewind(Number{1, 1}) }, true},
	} {
		for how, again := range reopenings {
			t.Run(name+", "+how, func(t *testing.T) {
				cfg := testConfig(t)
				s := openNew(t, cfg)
				g := s.Group(1)
				err := errors.Join(g.Stage(&Entry{Number: Number{1, 1}, Kind: KindZero, Key: key, Vid: 1, Count: 1}),
					g.Stage(&Entry{Number: Number{1, 2}}), g.SetSyncing(), c.resync(g))
				if err := errors.Join(err, g.EndSyncing(g.Last())); err != nil {
					t.Fatal(err)
				}
				g = again(t, s, cfg).Group(1)
				if got := g.AheadOfLog(); got != c.ahead {
					t.Errorf("it is ahead: %v", got)
				}
				if err := g.Stage(&Entry{Number: Number{2, g.Last().LSN + 1}}); err != nil || g.AheadOfLog() {
					t.Errorf("after a takeover's entry it is ahead: %v; error %v", g.AheadOfLog(), err)
				}
			})
		}
	}
}

// reopenings are the ways from which a store knows its state: memory, the journal, and the catalog.
var reopenings = map[string]func(*testing.T, *Store, Config) *Store{
	"still open": func(_ *testing.T, s *Store, _ Config) *Store { return s },
	"after a crash": func(t *testing.T, s *Store, cfg Config) *Store {
		if err := s.SyncWait(); err != nil {
			t.Fatal(err)
		}
		abandonStore(s)
		return reopen(t, cfg)
	},
	"after a stop": func(t *testing.T, s *Store, cfg Config) *Store {
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		return reopen(t, cfg)
	},
}
