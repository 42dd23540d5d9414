package objstore

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
)

func TestFileShare(t *testing.T) {
	for _, x := range []struct {
		limit  uint64
		stores int64
		want   int
	}{{1024, 1, 341}, {1024, 12, storeFilesMin}, {65536, 0, 21845}, {65536, 4, 5461}, {1<<64 - 1, 2, sharedFilesMax / 2}} {
		if got := fileShare(x.limit, x.stores); got != x.want {
			t.Errorf("%d stores under a limit of %d keep %d files each, want %d", x.stores, x.limit, got, x.want)
		}
	}
}

// TestStoresShareTheFileLimit: a store that has many files open closes some when others open.
func TestStoresShareTheFileLimit(t *testing.T) {
	const objects = 2 * storeFilesMin
	_, _, s := simStore(t, func(c *Config) { c.OpenFilesMax = 0 })
	for i := range objects {
		if err := writeBlocks(s.Group(1), i, 0, pattern(1)); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	if n := s.Metrics().FilesOpen; n != objects {
		t.Fatalf("%d files are open, want %d", n, objects)
	}
	sharingStores.Add(sharedFilesMax)
	defer sharingStores.Add(-sharedFilesMax)
	s.checkpoints.want()
	waitFor(t, func() bool { return s.Metrics().FilesOpen == storeFilesMin })
}

// TestReopenedFileIsNotReadTwice: a read of a file that was closed costs one open and one read.
func TestReopenedFileIsNotReadTwice(t *testing.T) {
	const objects = 20
	sim, cfg, s := simStore(t, func(c *Config) { c.TableCacheBytes = 0 })
	for i := range objects {
		if err := writeBlocks(s.Group(1), i, 0, pattern(1)); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(s.Checkpoint(), s.Close()); err != nil {
		t.Fatal(err)
	}
	s = reopen(t, cfg)
	readAll := func() {
		for i := range uint32(objects) {
			wantRead(t, s.Group(1), MakeKey(1, i), []VidGen{{1, 1}}, 0, pattern(1))
		}
	}
	readAll()
	var opens, reads atomic.Int64
	sim.Before(func(op, name string) error {
		switch {
		case !strings.Contains(name, "/obj/"):
		case op == "open":
			opens.Add(1)
		case op == "read":
			reads.Add(1)
		}
		return nil
	})
	readAll()
	if opens.Load() < objects/2 || reads.Load() != objects {
		t.Errorf("%d reads of blocks took %d opens and %d reads of files", objects, opens.Load(), reads.Load())
	}
}
