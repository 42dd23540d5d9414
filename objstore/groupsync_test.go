package objstore

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

const bulkGroup, quietGroup = 1, 2

// besideBulk runs f on a store that is beyond its bound for unsynced bytes with the large writes of
// bulkGroup. A round has taken these, and one large write of quietGroup, and does not end.
func besideBulk(t *testing.T, seed uint64, fault func(op, name string) error, f func(*simfs.FS, Config, *Store)) {
	synctest.Test(t, func(t *testing.T) {
		sim := simfs.New(seed)
		cfg := simConfig(sim)
		cfg.OpenFilesMax, cfg.JournalBytesMax = 100, 16<<20 // no checkpoint syncs the files
		s := openNew(t, cfg)
		defer abandonStore(s)
		held := make(chan struct{})
		defer close(held)
		sim.Before(func(op, name string) error {
			if op == "syncfs" && name == cfg.Dir {
				<-held
			}
			return fault(op, name)
		})
		s.sync.round.Lock()
		stage(t, s.Group(quietGroup), Entry{Kind: KindWrite, Key: 2 << 32, Vid: 2, Gen: 1, Data: fill(1, 16)})
		for i := range uint32(syncfsFrom) {
			stage(t, s.Group(bulkGroup), Entry{Kind: KindWrite, Key: MakeKey(1, i), Vid: 1, Gen: 1, Data: fill(2, 16)})
		}
		s.Sync(func(error) {})
		s.sync.round.Unlock()
		synctest.Wait()
		// This large write is in no round, and neither is its file's name.
		stage(t, s.Group(quietGroup), Entry{Kind: KindWrite, Key: 2<<32 | 2, Vid: 2, Gen: 1, Data: fill(4, 16)})
		s.cfg.DirtyBytesMax = bulkBytes
		f(sim, cfg, s)
	})
}

// flushQuiet stages a small write and flushes its group.
func flushQuiet(s *Store, block int) error {
	done := make(chan error, 1)
	go func() {
		e := Entry{Kind: KindWrite, Key: 2<<32 | 1, Vid: 2, Gen: 1, First: uint16(block), Count: 1, Data: fill(3, 1)}
		e.Number = Number{1, s.Group(quietGroup).Last().LSN + 1}
		e.SumData()
		if err := s.Group(quietGroup).Stage(&e); err != nil {
			done <- err
			return
		}
		s.SyncGroups([]GroupID{quietGroup}, func(err error) { done <- err })
	}()
	select {
	case err := <-done:
		return err
	case <-time.After(time.Second):
		return fmt.Errorf("write %d or its flush waits for another group's data", block)
	}
}

// Small writes and their flushes pass a round that hangs on another group. After a power cut their
// group has everything, and the other one is at a prefix of its writes.
func TestRule28FlushWaitsForItsOwnData(t *testing.T) {
	for seed := range uint64(8) {
		besideBulk(t, seed, func(string, string) error { return nil }, func(sim *simfs.FS, cfg Config, s *Store) {
			for block := range 2 { // the second flush writes the mark that follows the first
				if err := flushQuiet(s, block); err != nil {
					t.Error(err)
					return
				}
			}
			left := after(t, cfg, sim.Cut())
			defer abandonStore(left)
			quiet, chain := left.Group(quietGroup), []VidGen{{2, 1}}
			wantRead(t, quiet, 2<<32, chain, 0, fill(1, 16))
			wantRead(t, quiet, 2<<32|2, chain, 0, fill(4, 16))
			wantRead(t, quiet, 2<<32|1, chain, 1, fill(3, 1))
			bulk := left.Group(bulkGroup)
			for i := range uint32(bulk.Last().LSN) {
				wantRead(t, bulk, MakeKey(1, i), []VidGen{{1, 1}}, 0, fill(2, 16))
			}
		})
	}
}

// A copy syncs its own data, so its group has no unsynced file. The file's name still needs a sync.
func TestRule28FlushCoversTheNamesOfCopies(t *testing.T) {
	const copiedGroup, key = 3, 3 << 32
	data := fill(5, 1)
	unit := &Unit{Key: key, Version: Number{1, 1},
		Versions: []UnitVersion{{Vid: 3, Gen: 1, Blocks: []UnitBlock{{State: Present, CRC: Checksum(data)}}}}}
	for seed := range uint64(8) {
		besideBulk(t, seed, func(string, string) error { return nil }, func(sim *simfs.FS, cfg Config, s *Store) {
			s.cfg.DirtyBytesMax = 64 << 20 // a copy waits at this bound
			c, err := s.Group(copiedGroup).NewCopy(key)
			must(t, err)
			must(t, c.Put(3, 0, []uint32{Checksum(data)}, data), c.Sync(), c.Install(unit))
			done := make(chan error, 1)
			s.SyncGroups([]GroupID{copiedGroup}, func(err error) { done <- err })
			must(t, <-done)
			left := after(t, cfg, sim.Cut())
			defer abandonStore(left)
			wantRead(t, left.Group(copiedGroup), key, []VidGen{{3, 1}}, 0, data)
		})
	}
}

// A group sync that fails ends the drive, like a round (rule 8).
func TestRule28FailedGroupSyncEndsTheDrive(t *testing.T) {
	fails := false
	fault := func(op, name string) error {
		if fails && op == "sync" && strings.Contains(name, "/journal/") {
			return syscall.EIO
		}
		return nil
	}
	besideBulk(t, 1, fault, func(_ *simfs.FS, _ Config, s *Store) {
		fails = true
		if err := flushQuiet(s, 0); err == nil || s.Err() == nil {
			t.Errorf("the flush says %v, and the store %v", err, s.Err())
		}
	})
}

// One slow sync makes a drive busy, and a run of quick ones ends that.
func TestQuickSyncsEndBusy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim, _, s := simStore(t, nil)
		defer abandonStore(s)
		flushes := func(n int, each time.Duration) bool {
			sim.Before(func(op, _ string) error {
				if op == "sync" {
					time.Sleep(each)
				}
				return nil
			})
			for range n {
				dirty(t, s)
				if err := s.SyncWait(); err != nil {
					t.Fatal(err)
				}
			}
			return s.Busy()
		}
		if !flushes(1, slowSync) || !flushes(2*calmSyncs, quickSync) {
			t.Error("a slow drive is not busy")
		}
		if flushes(2*calmSyncs, time.Millisecond) {
			t.Error("a quick drive stays busy")
		}
		if !flushes(1, slowSync) {
			t.Error("a drive that is slow again is not busy")
		}
	})
}

func TestBusyLastsInProportionToTheSlowSyncs(t *testing.T) {
	for _, c := range []struct {
		syncs      int
		each, want time.Duration
	}{{9, slowSync - 1, 0}, {1, slowSync, 3 * time.Second}, {1, 5 * time.Second, busyTime}, {12, syncTarget, busyTime}} {
		synctest.Test(t, func(t *testing.T) {
			v := newSpeed()
			for range c.syncs {
				time.Sleep(c.each)
				v.measured(batchMin, c.each)
			}
			if got := v.busyLeft(); got != c.want {
				t.Errorf("%d syncs of %v: busy for %v, want %v", c.syncs, c.each, got, c.want)
			}
		})
	}
}

func TestRule35WriteThatAGroupSyncFlushedIsNoTornEnd(t *testing.T) {
	besideBulk(t, 1, func(string, string) error { return nil }, func(sim *simfs.FS, cfg Config, s *Store) {
		s.SetLevel(reachLevel)
		if err := flushQuiet(s, 0); err != nil {
			t.Error(err)
		}
		g := s.Group(quietGroup)
		g.NoteFlushed(g.Last())
		time.Sleep(2 * reachLag)
		cut := sim.Cut()
		if err := cut.Remove(s.groupDir(quietGroup) + "/" + Key(2<<32|2).String()); err != nil {
			t.Error(err)
		}
		left := after(t, cfg, cut)
		defer abandonStore(left)
		if !left.Group(quietGroup).InDoubt() {
			t.Errorf("the group is at %v of %v, and not in doubt", left.Group(quietGroup).Last(), g.Last())
		}
	})
}

func TestUnflushedJournalIsSyncedInSteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, _, s := simStore(t, func(c *Config) { c.JournalBytesMax, c.LargeWriteBytes = 64<<20, 0 })
		defer abandonStore(s)
		before := s.counters.syncs.Load()
		for data := make([]byte, 8*BlockSize); s.counters.journalBytes.Load() < journalSyncBytes*5/2; synctest.Wait() {
			must(t, writeBlocks(s.Group(1), 0, 0, data))
			must(t, s.Commit())
		}
		if n := s.counters.syncs.Load() - before; n != 2 {
			t.Errorf("%d syncs, want 2", n)
		}
	})
}

func TestLargeSyncsRaiseNoFloor(t *testing.T) {
	var f syncFloor
	if f.measured(100*time.Millisecond, 2*journalSyncBytes); f.get() != 0 {
		t.Errorf("a large sync raises the floor to %v", f.get())
	}
	if f.measured(100*time.Millisecond, 2*journalSyncBytes+BlockSize); f.get() < seekingSync {
		t.Errorf("a small one raises it only to %v", f.get())
	}
}
