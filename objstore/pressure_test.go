package objstore

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// withSimStore runs f on a new store. It serves the mutation tests too, which have no testing.T.
func withSimStore(change func(*Config), f func(*simfs.FS, *Store) error) error {
	sim := simfs.New(1)
	cfg := simConfig(sim)
	change(&cfg)
	if err := Create(cfg, testIdentity); err != nil {
		return err
	}
	s, err := Open(cfg)
	if err != nil {
		return err
	}
	defer abandonStore(s)
	return f(sim, s)
}

// writeBlocks stages a write to an object of vid 1.
func writeBlocks(g *Group, object, first int, data []byte) error {
	e := Entry{Kind: KindWrite, Key: MakeKey(1, uint32(object)), Vid: 1, Gen: 1, First: uint16(first), Count: uint16(len(data) / BlockSize),
		Data: data, Number: Number{1, g.Last().LSN + 1}}
	e.SumData()
	return g.Stage(&e)
}

// pressureOnce stops a checkpoint at its first write. A writer must be told to wait while the
// journal still has room, and to continue when the checkpoint has ended (rule 22).
func pressureOnce(uint64) error {
	return withSimStore(func(c *Config) { c.JournalBytesMax = 4 << 20 }, func(sim *simfs.FS, s *Store) error {
		g, block := s.Group(1), pattern(1)
		if err := writeBlocks(g, 0, 0, block); err != nil {
			return err
		}
		stopped, resume, done := make(chan struct{}), make(chan struct{}), make(chan error, 1)
		var once atomic.Bool
		sim.Before(func(op, name string) error {
			if op == "write" && strings.Contains(name, "/obj/") && !once.Swap(true) {
				close(stopped)
				<-resume
			}
			return nil
		})
		go func() { done <- s.Checkpoint() }()
		<-stopped
		var err error
		delayed := false
		for i := 0; err == nil; i++ {
			p := s.Pressure()
			if delayed = delayed || p.Delay > 0 && !p.Wait; p.Wait && delayed {
				break
			}
			if err = writeBlocks(g, 1, i%BlocksPerObject, block); s.journal.liveBytes() > s.cfg.JournalBytesMax/2 {
				err = errors.New("half of the journal was filled beside a stopped checkpoint without a delay and then a wait")
			}
		}
		close(resume)
		if err = errors.Join(err, <-done, s.Checkpoint()); err == nil && s.Pressure().Wait {
			err = errors.New("writers have to wait although the journal is empty")
		}
		return err
	})
}

// wavesOnce counts the writes of a checkpoint before its first sync, on a drive that has not been
// measured (rule 22). The writes are spread over many objects, or scattered in one.
func wavesOnce(seed uint64) error {
	return withSimStore(func(c *Config) { c.JournalBytesMax, c.OpenFilesMax = 8<<20, 1000 }, func(sim *simfs.FS, s *Store) error {
		g, block := s.Group(1), pattern(1)
		for i := range 300 {
			object, first := i, 0
			if seed%2 == 0 {
				object, first = 0, 2*i
			}
			if err := writeBlocks(g, object, first, block); err != nil {
				return err
			}
		}
		var writes atomic.Int64
		var synced atomic.Bool
		sim.Before(func(op, name string) error {
			objects := strings.Contains(name, "/obj/")
			if op == "syncfs" || op == "sync" && objects {
				synced.Store(true)
			} else if op == "write" && objects && !synced.Load() {
				writes.Add(1)
			}
			return nil
		})
		if err := s.Checkpoint(); err != nil {
			return err
		}
		if took := time.Duration(writes.Load()) * firstPerRequest; took > syncTargetMax {
			return fmt.Errorf("the first wave has %d writes, which take %v on a hard drive", writes.Load(), took)
		}
		return nil
	})
}

// roomComesOnce writes one block into each of many objects. Their promises exceed the drive several
// times, and what they really take does not. Then it continues until the drive is full (rule 23).
func roomComesOnce(uint64) error {
	return withSimStore(func(c *Config) { c.JournalBytesMax = 3 * c.SegmentBytes }, func(sim *simfs.FS, s *Store) error {
		const room = 4 << 20
		capacity := sim.Used() + room
		sim.SetCapacity(capacity, 0)
		s.spaceChanged()
		g, block := s.Group(1), pattern(1)
		var err error
		for i := 0; err == nil; i++ {
			err = writeBlocks(g, i, 0, block)
		}
		if !errors.Is(err, syscall.ENOSPC) {
			return err
		}
		if err := s.Checkpoint(); err != nil {
			return err
		}
		if free := capacity - sim.Used(); free > freeKept+2*objectCost {
			return fmt.Errorf("a write was refused although a checkpoint leaves %d of %d bytes free", free, room)
		}
		if p := s.Pressure(); !s.Space().Full || p.Wait {
			return fmt.Errorf("a full drive reports %+v and %+v", s.Space(), p)
		}
		return nil
	})
}

func TestRule22PressureBeforeTheBounds(t *testing.T) {
	if err := errors.Join(pressureOnce(1), wavesOnce(1), wavesOnce(2)); err != nil {
		t.Fatal(err)
	}
}

// TestRule28OnlyLargeWritesObeyTheirPressure stops a sync on a slow drive, far below DirtyBytesMax.
func TestRule28OnlyLargeWritesObeyTheirPressure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim, _, s := simStore(t, func(c *Config) { c.DirtyBytesMax, c.CheckpointBytes = 64<<20, 64<<20 })
		s.sync.speed.set(20 * time.Millisecond)
		resume := make(chan struct{})
		defer close(resume)
		sim.Before(func(op, name string) error {
			if op == "syncfs" || op == "sync" && strings.Contains(name, "/obj/") {
				<-resume
			}
			return nil
		})
		for i := 0; i < 64 && s.Pressure().Delay == 0; i++ {
			must(t, writeBlocks(s.Group(1), i, 0, fill(1, 64)))
		}
		if p := s.Pressure(); p.Delay == 0 || !p.Large || p.Bulk {
			t.Errorf("the pressure is %+v", p)
		}
	})
}

// TestRule22LargeWritesOnAFastDrive stops a sync on a drive that was fast until then. A writer of
// large blocks is delayed and then told to wait, before Stage blocks it.
func TestRule22LargeWritesOnAFastDrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim, _, s := simStore(t, func(c *Config) { c.DirtyBytesMax, c.CheckpointBytes = 1<<20, 16<<20 })
		s.sync.speed.set(time.Microsecond)
		resume := make(chan struct{})
		sim.Before(func(op, name string) error {
			if op == "syncfs" || op == "sync" && strings.Contains(name, "/obj/") {
				<-resume
			}
			return nil
		})
		release := time.AfterFunc(time.Second, func() { close(resume) })
		began, delayed := time.Now(), false
		for i := 0; !s.Pressure().Wait; i++ {
			delayed = delayed || s.Pressure().Delay > 0
			if err := writeBlocks(s.Group(1), 0, 16*i, fill(1, 16)); err != nil || time.Since(began) > 0 {
				t.Fatalf("write %d was blocked for %v: %v", i, time.Since(began), err)
			}
		}
		if p := s.Pressure(); !delayed || !p.Large {
			t.Errorf("the pressure is %+v; there was a delay before: %v", p, delayed)
		}
		release.Reset(0)
		time.Sleep(time.Second)
		if p := s.Pressure(); p != (Pressure{}) {
			t.Errorf("the pressure is %+v after the sync", p)
		}
	})
}

func TestRule23FullMeansFull(t *testing.T) {
	if err := roomComesOnce(1); err != nil {
		t.Fatal(err)
	}
}

// TestRule22SlowDrive writes at random, for several journals, to a drive that does 100 requests a
// second. A writer that obeys the pressure keeps the drive busy, gets a steady rate, and is never
// blocked by Stage. No sync is long enough for raft to give up on the drive.
func TestRule22SlowDrive(t *testing.T) {
	tier.Slow(t)
	const depth, period, periods = 16, 5 * time.Second, 30
	for name, blocks := range map[string]int{"small writes": 1, "large writes": 4} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				sim, _, s := simStore(t, func(c *Config) {
					c.JournalBytesMax, c.OpenFilesMax, c.TableCacheBytes, c.CheckpointInterval = 8<<20, 1000, 0, 0
				})
				drive := &simfs.SlowDrive{PerRequest: 10 * time.Millisecond}
				sim.Before(drive.Call)
				g, data, rng := s.Group(1), fill(1, blocks), rand.New(rand.NewPCG(1, 1))
				writes := make([]int, periods+1)
				var longest time.Duration
				for began := time.Now(); time.Since(began) < periods*period; time.Sleep(time.Millisecond) {
					arrived := time.Now()
					time.Sleep(s.Pressure().Delay)
					for s.Pressure().Wait {
						time.Sleep(50 * time.Millisecond)
					}
					admitted := time.Now()
					for range depth {
						if err := errors.Join(writeBlocks(g, rng.IntN(64), blocks*rng.IntN(BlocksPerObject/blocks), data), s.Commit()); err != nil {
							t.Fatal(err)
						}
					}
					if d := time.Since(admitted); d > 0 {
						t.Fatalf("Stage blocked for %v after %v", d, time.Since(began))
					}
					longest = max(longest, time.Since(arrived))
					writes[time.Since(began)/period] += depth
				}
				steady := writes[4:periods] // an empty journal takes writes at any rate
				least, most := slices.Min(steady), slices.Max(steady)
				t.Logf("%d to %d writes in %v, longest wait %v, longest sync %v", least, most, period, longest, drive.LongestSync())
				if limit := int(period / drive.PerRequest); least < limit/3 {
					t.Errorf("only %d writes in a period in which the drive does %d requests: %v", least, limit, writes)
				}
				if longest >= 2*time.Second || drive.LongestSync() >= 2*time.Second {
					t.Errorf("a write waited for %v, and a sync took %v", longest, drive.LongestSync())
				}
			})
		})
	}
}

func TestSpeed(t *testing.T) {
	settled := func(took func(requests int64) time.Duration) time.Duration {
		v := newSpeed()
		for range 200 {
			n := v.batch.Load()
			v.measured(n, took(n))
		}
		return took(v.batch.Load())
	}
	for _, x := range []struct{ fixed, perRequest, least, most time.Duration }{
		{0, 10 * time.Millisecond, syncTarget / 2, syncTarget},
		{time.Millisecond, 20 * time.Microsecond, syncTarget / 2, syncTarget},
		// Syncs are slow whatever their size: batches must not shrink to nothing.
		{syncTarget + 50*time.Millisecond, 100 * time.Microsecond, syncTarget * 3 / 2, syncTargetMax},
	} {
		got := settled(func(n int64) time.Duration { return x.fixed + time.Duration(n)*x.perRequest })
		if got < x.least || got > x.most*11/10 {
			t.Errorf("%v and %v a request: a batch takes %v, want %v to %v", x.fixed, x.perRequest, got, x.least, x.most)
		}
	}
}
