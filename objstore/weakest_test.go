package objstore

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

// These tests cover the calls in which file systems differ (see package vfs).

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

// A start marks what it has replayed as durable. If the mark reached the drive before that data, a
// power cut would leave corrupt blocks in place of a torn end.
func TestRule9StartEmptiesTheCache(t *testing.T) {
	for seed := range uint64(120) {
		synctest.Test(t, func(t *testing.T) {
			sim, cfg, s := simStore(t, nil)
			defer abandonStore(s)
			stage(t, s.Group(1), writeOf(0, fill(1, 4)))
			must(t, s.Commit())
			sim = sim.Kill()
			sim.Reseed(seed)
			sim.CutAtSync(2 + int(seed%2))
			cfg.FS = sim
			if s, err := Open(cfg); err == nil {
				defer abandonStore(s)
			}
			next := after(t, cfg, sim.Cut())
			defer next.Close()
			if next.InDoubt() {
				t.Fatalf("seed %d: the store is in doubt", seed)
			}
			if next.Group(1).Last().LSN > 0 {
				wantRead(t, next.Group(1), MakeKey(1, 0), firstChain, 0, fill(1, 4))
			}
		})
	}
}

// On ZFS, naming a file of CreateTemp waits for a commit of the pool.
func TestNewObjectsAreNotLinked(t *testing.T) {
	sim, _, s := simStore(t, nil)
	sim.Before(func(op, name string) error {
		if op == "link" {
			t.Errorf("%s is linked", name)
		}
		return nil
	})
	stage(t, s.Group(1), writeOf(0, fill(1, 1)))
	stage(t, s.Group(1), writeOf(1, fill(1, 16)))
	must(t, s.Checkpoint())
}

// On a full ZFS the reserve frees nothing, and no file can be overwritten.
func TestFullWithoutAReserve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim, cfg, s := simStore(t, func(c *Config) { c.ReserveBytes, c.CheckpointInterval = 1<<20, time.Second })
		s.SetLevel(reachLevel)
		stage(t, s.Group(1), writeOf(0, fill(1, 1)))
		must(t, s.SyncWait())
		sim.SetRoom(simfs.RoomNoneReserved)
		time.Sleep(time.Minute)
		if must(t, s.Err()); s.counters.moved.Load() != 0 {
			t.Error("a checkpoint has found room")
		}
		wantRead(t, s.Group(1), MakeKey(1, 0), firstChain, 0, fill(1, 1))
		sim.SetRoom(simfs.RoomFree)
		time.Sleep(5 * time.Second)
		must(t, s.Checkpoint(), s.Close())
		wantSound(t, cfg)
	})
}

func TestRule3Space(t *testing.T) {
	sim := simfs.New(1)
	checkSpace(t, simConfig(sim), 1, sim.Used)
}

// checkSpace takes objects through their life. After each step they may take a tenth of their full
// size beyond their data. used returns the bytes that are used in the file system.
func checkSpace(t *testing.T, cfg Config, objects uint32, used func() int64) {
	cfg.SegmentBytes, cfg.JournalBytesMax = 256<<10, 768<<10 // the journal hardly grows
	s := openNew(t, cfg)
	defer s.Close()
	s.SetLevel(reachLevel)
	g, data, empty := s.Group(1), fill(1, BlocksPerObject), used()
	step := func(name string, blocks int, do func(Key)) {
		t.Helper()
		for i := range objects {
			do(MakeKey(1, i))
		}
		must(t, s.Checkpoint(), s.Checkpoint())
		if got := (used() - empty) / int64(objects) / BlockSize; got > int64(blocks)+BlocksPerObject/10 {
			t.Errorf("%s: an object with %d blocks takes %d", name, blocks, got)
		}
	}
	write := func(key Key, vid Vid, first, blocks int) {
		stage(t, g, Entry{Kind: KindWrite, Key: key, Vid: vid, Gen: 1, First: uint16(first), Data: data[:blocks*BlockSize]})
	}
	fillLayer := func(key Key) {
		for first := 0; first < BlocksPerObject; first += 256 {
			write(key, 1, first, 256)
		}
	}
	step("written, with a snapshot", BlocksPerObject+1, func(key Key) {
		fillLayer(key)
		write(key, 2, 1000, 1)
	})
	step("scrubbed after 0.7", BlocksPerObject+1, func(key Key) {
		o := g.objectFrom(key)
		f, err := s.fs.Open(s.objectName(o))
		must(t, err)
		must(t, f.Allocate((chunkSlots+indexSlot)*BlockSize, BlocksPerObject*BlockSize), f.Close())
		s.scrubObject(o)
	})
	step("overwritten", 2*BlocksPerObject+1, fillLayer) // with spare slots
	step("scrubbed", BlocksPerObject+1, func(key Key) { s.scrubObject(g.objectFrom(key)) })
	step("trimmed", 1, func(key Key) {
		stage(t, g, Entry{Kind: KindZero, Key: key, Vid: 1, Gen: 1, Count: BlocksPerObject})
	})
	verify(t, s)
}
