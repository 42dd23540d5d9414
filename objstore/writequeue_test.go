package objstore

import (
	"errors"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

const queuedBlocks = vfs.WriteSlotBytes / BlockSize

var queuedChain = []VidGen{{5, 100}}

func withWriteQueue(t *testing.T, change func(*Config), f func(*testing.T, *simfs.FS, Config, *Store)) {
	synctest.Test(t, func(t *testing.T) {
		sim, cfg, s := simStore(t, func(c *Config) {
			c.OpenFilesMax = 100
			if change != nil {
				change(c)
			}
		})
		defer s.Close()
		sim.QueueWrites()
		sim.Before(func(string, string) error { return nil }) // writes finish only for those who wait
		f(t, sim, cfg, s)
	})
}

// largeWrite stages a write to an object, and reports how many bytes of it were queued.
func largeWrite(t *testing.T, s *Store, index uint32, first int, data []byte) int {
	t.Helper()
	before := s.Metrics().DirectBytes
	stage(t, s.Group(1), Entry{Kind: KindWrite, Key: MakeKey(5, index), Vid: 5, Gen: 100, First: uint16(first), Data: data})
	return int(s.Metrics().DirectBytes - before)
}

func queuedWriteOf(t *testing.T, s *Store, index uint32, data []byte) {
	t.Helper()
	if n := largeWrite(t, s, index, 0, data); n != len(data) {
		t.Fatalf("%d of %d bytes were queued", n, len(data))
	}
}

func onObjects(op, name, want string) bool { return op == want && strings.Contains(name, "obj/") }

func TestRule31ReadsSeeWritesInFlight(t *testing.T) {
	withWriteQueue(t, nil, func(t *testing.T, _ *simfs.FS, _ Config, s *Store) {
		data := fill(1, 3*queuedBlocks+1)
		queuedWriteOf(t, s, 0, data)
		if err := s.Group(1).Read(MakeKey(5, 0), queuedChain, 0, 1, make([]byte, BlockSize), nil, true); err != ErrWouldBlock {
			t.Errorf("a read that may not wait: %v", err)
		}
		wantRead(t, s.Group(1), MakeKey(5, 0), queuedChain, 0, data)
	})
}

func TestRule31ScrubWaitsForWritesInFlight(t *testing.T) {
	withWriteQueue(t, nil, func(t *testing.T, _ *simfs.FS, _ Config, s *Store) {
		queuedWriteOf(t, s, 0, fill(1, queuedBlocks))
		read := s.scrubObject(s.Group(1).objectFrom(0))
		if bad := s.counters.scrubBad.Load(); bad != 0 || read < queuedBlocks*BlockSize {
			t.Errorf("the scrub read %d bytes, and found %d bad blocks", read, bad)
		}
	})
}

// With many files the sync is one of the whole file system.
func TestRule31SyncsCoverWritesInFlight(t *testing.T) {
	for _, files := range []uint32{1, syncfsFrom} {
		withWriteQueue(t, nil, func(t *testing.T, sim *simfs.FS, cfg Config, s *Store) {
			func() {
				s.sync.round.Lock() // a sync in the background would take some of the files first
				defer s.sync.round.Unlock()
				for i := range files {
					queuedWriteOf(t, s, i, fill(1, 4))
				}
			}()
			if err := s.SyncWait(); err != nil {
				t.Fatal(err)
			}
			sim.LoseUnsynced()
			next := after(t, cfg, sim.Cut())
			defer next.Close()
			for i := range files {
				wantRead(t, next.Group(1), MakeKey(5, i), queuedChain, 0, fill(1, 4))
			}
		})
	}
}

func TestRule31WritesInFlightSurviveAKill(t *testing.T) {
	withWriteQueue(t, nil, func(t *testing.T, sim *simfs.FS, cfg Config, s *Store) {
		data := fill(1, 2*queuedBlocks)
		queuedWriteOf(t, s, 0, data)
		if err := s.Commit(); err != nil {
			t.Fatal(err)
		}
		next := after(t, cfg, sim.Kill())
		defer next.Close()
		wantRead(t, next.Group(1), MakeKey(5, 0), queuedChain, 0, data)
	})
}

// slowToDrain is a file system whose writes in flight finish only when release is closed.
type slowToDrain struct {
	*simfs.FS
	release chan struct{}
}

type drainingQueue struct {
	vfs.WriteQueue
	release chan struct{}
}

func (f slowToDrain) NewWriteQueue(dir string, depth int) (vfs.WriteQueue, error) {
	q, err := f.FS.NewWriteQueue(dir, depth)
	return drainingQueue{q, f.release}, err
}

func (q drainingQueue) Close() {
	<-q.release
	q.WriteQueue.Close()
}

func TestRule31WritesInFlightKeepTheDirectoryLocked(t *testing.T) {
	release := make(chan chan struct{}, 1)
	slow := func(c *Config) {
		f := slowToDrain{c.FS.(*simfs.FS), make(chan struct{})}
		release <- f.release
		c.FS = f
	}
	withWriteQueue(t, slow, func(t *testing.T, sim *simfs.FS, cfg Config, s *Store) {
		data := fill(1, queuedBlocks)
		queuedWriteOf(t, s, 0, data)
		if err := s.Commit(); err != nil {
			t.Fatal(err)
		}
		abandonStore(s)
		if early, err := Open(cfg); err == nil {
			early.Close()
			t.Error("the directory was opened while a write was in flight")
		}
		close(<-release)
		synctest.Wait()
		next := after(t, cfg, sim)
		defer next.Close()
		wantRead(t, next.Group(1), MakeKey(5, 0), queuedChain, 0, data)
	})
}

func TestRule31LateErrorEndsTheDisk(t *testing.T) {
	withWriteQueue(t, nil, func(t *testing.T, sim *simfs.FS, _ Config, s *Store) {
		queuedWriteOf(t, s, 0, fill(1, queuedBlocks))
		var failed atomic.Bool
		sim.Before(func(op, name string) error {
			if !onObjects(op, name, "write") || failed.Swap(true) {
				return nil
			}
			return syscall.EIO
		})
		if err := s.SyncWait(); !errors.Is(err, ErrDiskFailed) || !errors.Is(err, syscall.EIO) {
			t.Errorf("the sync returned %v", err)
		}
	})
}

func TestRule31LateLackOfSpaceTakesTheReserve(t *testing.T) {
	withWriteQueue(t, func(c *Config) { c.ReserveBytes = 1 << 20 }, func(t *testing.T, sim *simfs.FS, _ Config, s *Store) {
		data := fill(1, 2*queuedBlocks)
		queuedWriteOf(t, s, 0, data)
		sim.SetCapacity(sim.Used(), 0)
		if err := s.SyncWait(); err != nil {
			t.Fatal(err)
		}
		wantRead(t, s.Group(1), MakeKey(5, 0), queuedChain, 0, data)
		sim.SetCapacity(0, 0)
		time.Sleep(time.Second)
		if largeWrite(t, s, 1, 0, data) != 0 {
			t.Error("the queue is used again")
		}
	})
}

// Another program may fill the file systems of all replicas at once. No drive may fail by that.
func TestRule31LateLackOfSpaceWaitsForSpace(t *testing.T) {
	withWriteQueue(t, nil, func(t *testing.T, sim *simfs.FS, _ Config, s *Store) {
		data := fill(1, 2*queuedBlocks)
		queuedWriteOf(t, s, 0, data)
		sim.SetRoom(simfs.RoomNone)
		synced := make(chan error, 1)
		go func() { synced <- s.SyncWait() }()
		time.Sleep(time.Minute)
		if len(synced) > 0 || s.Err() != nil || s.Late() == 0 {
			t.Fatalf("without space: %d syncs have ended, error %v, late for %s", len(synced), s.Err(), s.Late())
		}
		sim.SetRoom(simfs.RoomFree)
		if err := <-synced; err != nil || s.Late() != 0 {
			t.Fatalf("with space: error %v, late for %s", err, s.Late())
		}
		wantRead(t, s.Group(1), MakeKey(5, 0), queuedChain, 0, data)
	})
}

func TestCloseEndsAQueuedWriteThatWaitsForSpace(t *testing.T) {
	withWriteQueue(t, nil, func(t *testing.T, sim *simfs.FS, _ Config, s *Store) {
		queuedWriteOf(t, s, 0, fill(1, queuedBlocks))
		sim.SetRoom(simfs.RoomNone)
		if err := s.Close(); !vfs.NoRoom(err) {
			t.Errorf("Close: %v, want a lack of space", err)
		}
	})
}

// The slots of a write that got no number are free while its data is still in flight.
func TestRule31WritesToOneSlotKeepTheirOrder(t *testing.T) {
	withWriteQueue(t, nil, func(t *testing.T, _ *simfs.FS, _ Config, s *Store) {
		queuedWriteOf(t, s, 0, fill(1, queuedBlocks))
		f, slot := s.Group(1).objects[MakeKey(5, 0)].file.f, dataSlot(0, 100)
		for i := range 16 {
			f.queueWrite(fill(2, 1), slot)
			want, got := fill(3, 1), make([]byte, BlockSize)
			if i%2 == 0 {
				f.queueWrite(want, slot)
			} else if _, err := f.WriteAt(want, int64(slot)*BlockSize); err != nil {
				t.Fatal(err)
			}
			if _, err := f.ReadAt(got, int64(slot)*BlockSize); err != nil || string(got) != string(want) {
				t.Fatalf("round %d: the older write won, or %v", i, err)
			}
		}
	})
}

func TestWritesTakeThePageCacheWhileTheQueueIsFullOrSlow(t *testing.T) {
	withWriteQueue(t, func(c *Config) { c.PendingBytesMax = 2 * vfs.WriteSlotBytes }, func(t *testing.T, sim *simfs.FS, _ Config, s *Store) {
		data := fill(1, queuedBlocks)
		step := func(what string, n, want int) {
			t.Helper()
			if got := largeWrite(t, s, 0, n*queuedBlocks, data); got != want {
				t.Errorf("%s: %d bytes were queued, want %d", what, got, want)
			}
		}
		flush := func() {
			if err := s.SyncWait(); err != nil {
				t.Fatal(err)
			}
		}
		step("first", 0, len(data))
		step("second", 1, len(data))
		step("full queue", 2, 0)
		flush()
		step("after a sync", 3, len(data))
		time.Sleep(2 * queuedLate)
		step("slow drive", 4, 0)
		flush()
		sim.SetCapacity(sim.Used()+vfs.WriteQueueRoom/2, 0)
		step("nearly full drive", 5, 0)
		for n := range 6 {
			wantRead(t, s.Group(1), MakeKey(5, 0), queuedChain, n*queuedBlocks, data)
		}
	})
}

func TestQueuedWriteOnAHungDrive(t *testing.T) {
	withWriteQueue(t, func(c *Config) { c.HangTimeout, c.Detached = time.Second, true }, func(t *testing.T, sim *simfs.FS, _ Config, s *Store) {
		queuedWriteOf(t, s, 0, fill(1, queuedBlocks))
		release := make(chan struct{})
		defer close(release)
		sim.Before(func(op, name string) error {
			if onObjects(op, name, "write") {
				<-release
			}
			return nil
		})
		read := make(chan error)
		go func() {
			read <- s.Group(1).Read(MakeKey(5, 0), queuedChain, 0, 1, make([]byte, BlockSize), nil, false)
		}()
		if err := s.SyncWait(); !errors.Is(err, errHang) || !errors.Is(<-read, errHang) {
			t.Errorf("the sync returned %v", err)
		}
		s.Close()
	})
}

// Readahead beside writes in flight must not leave old bytes in the page cache.
func TestQueuedWritesOnTheRealKernel(t *testing.T) {
	cfg := testConfig(t)
	q, err := vfs.OS{}.NewWriteQueue(cfg.Dir, 1)
	if errors.Is(err, errors.ErrUnsupported) || errors.Is(err, os.ErrPermission) {
		t.Skip(err)
	} else if err != nil {
		t.Fatal(err)
	}
	q.Close()
	s := openNew(t, cfg)
	g, key := s.Group(1), MakeKey(5, 0)
	queuedWriteOf(t, s, 0, fill(1, 16))
	for n := 1; n < BlocksPerObject/16; n++ {
		read := make(chan error)
		go func() { read <- g.Read(key, queuedChain, (n-1)*16, 16, make([]byte, 16*BlockSize), nil, false) }()
		largeWrite(t, s, 0, n*16, fill(1, 16))
		if err := <-read; err != nil {
			t.Fatal(err)
		}
	}
	for n := range BlocksPerObject / 16 {
		wantRead(t, g, key, queuedChain, n*16, fill(1, 16))
	}
	if bad := s.Metrics().BadBlocks; bad != 0 {
		t.Errorf("%d bad blocks", bad)
	}
}
