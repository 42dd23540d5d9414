package objstore

import (
	"bytes"
	"errors"
	"os"
	"runtime"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore/shard"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

// coldObject is a full object that is not in the page cache, on a store with a read queue.
type coldObject struct {
	t    *testing.T
	s    *Store
	data []byte
	done chan bool
}

var coldKey, coldChain = MakeKey(5, 7), []VidGen{{5, 100}}

func newColdObject(t *testing.T, s *Store) *coldObject {
	c := &coldObject{t: t, s: s, data: fill(1, BlocksPerObject), done: make(chan bool, coldDepth)}
	stage(t, s.Group(1), Entry{Kind: KindWrite, Key: coldKey, Vid: 5, Gen: 100, Data: c.data})
	if err := s.syncNow(); err != nil {
		t.Fatal(err)
	}
	return c
}

// startQueue starts the read queue as frequent misses do.
func (c *coldObject) startQueue() {
	for c.s.cold.credit.Load() <= 0 {
		for range 2 * coldMisses {
			c.s.noteMiss()
		}
		time.Sleep(time.Millisecond)
	}
}

func (c *coldObject) ColdReadsDone(reads []*ColdRead) {
	for _, r := range reads {
		if r.OK && !bytes.Equal(r.dst, c.data[r.Tag.(int)*BlockSize:][:len(r.dst)]) {
			c.t.Errorf("block %d: wrong bytes", r.Tag)
		}
		c.done <- r.OK
	}
}

// queue reports whether a read went to the queue.
func (c *coldObject) queue(first, count int) bool {
	r, _ := c.s.Group(1).TryRead(coldKey, coldChain, first, count, make([]byte, count*BlockSize))
	return r != nil && r.Start(c, first)
}

func withColdObject(t *testing.T, change func(*Config), f func(*testing.T, *simfs.FS, *coldObject)) {
	synctest.Test(t, func(t *testing.T) {
		sim, _, s := simStore(t, change)
		defer s.Close()
		c := newColdObject(t, s)
		sim.SetUncached(true)
		f(t, sim, c)
	})
}

func TestWhichReadsAreQueued(t *testing.T) {
	withColdObject(t, nil, func(t *testing.T, sim *simfs.FS, c *coldObject) {
		for i := range 4 * coldMisses {
			time.Sleep(5 * time.Millisecond)
			if c.queue(2*i, 1) {
				t.Fatal("a read was queued at the rate of a hard drive")
			}
		}
		c.startQueue()
		stage(t, c.s.Group(1), Entry{Kind: KindWrite, Key: coldKey, Vid: 5, Gen: 100, First: 501, Data: fill(2, 1)})
		for _, step := range []struct {
			what         string
			first, count int
			queued       bool
		}{
			{"random", 10, 1, true}, {"adjacent", 11, 1, true}, {"sequential", 12, 1, false}, {"several blocks", 100, coldBlocksMax, true},
			{"repeated", 10, 1, true}, {"hot", 10, 1, false}, {"large", 200, coldBlocksMax + 1, false}, {"partly in the journal", 500, 2, false},
			{"beyond the object", BlocksPerObject - 1, 2, false},
		} {
			if queued := c.queue(step.first, step.count); queued != step.queued || queued && !<-c.done {
				t.Errorf("%s read: queued %v", step.what, queued)
			}
		}
		time.Sleep(2 * heatPeriod)
		if !c.queue(10, 1) || !<-c.done {
			t.Error("a block stayed hot")
		}
		if sim.SetUncached(false); c.queue(700, 1) {
			t.Error("a cached block was queued")
		}
	})
}

func TestOneHitEndsAStreakOfMisses(t *testing.T) {
	withColdObject(t, nil, func(t *testing.T, sim *simfs.FS, c *coldObject) {
		c.startQueue()
		next := 0
		queued := func(reads, blocks int) (n int) {
			for range reads {
				if next += 2; c.queue(next, blocks) && <-c.done {
					n++
				}
			}
			return n
		}
		for blocks, want := range map[int]int{1: coldProbe - 1, coldBlocksSmall + 1: 0} {
			sim.SetUncached(true)
			queued(coldStreak, 1)
			sim.SetUncached(false)
			if n := queued(coldStreak, blocks); n != want {
				t.Errorf("%d cached reads of %d blocks were queued; want %d", n, blocks, want)
			}
		}
	})
}

// Without cachestat, misses alone select the queue, and hits end its use.
func TestQueueWithoutCachestat(t *testing.T) {
	withColdObject(t, nil, func(t *testing.T, sim *simfs.FS, c *coldObject) {
		sim.HideCache()
		c.startQueue()
		queued := func(reads, missEvery int) (n int) {
			for i := range reads {
				if i%(BlocksPerObject/2) == 0 {
					clear(c.s.cold.queueOf(1).heat[:])
				}
				if sim.SetUncached(i%missEvery == 0); c.queue(2*i%BlocksPerObject, 1) && <-c.done {
					n++
				}
			}
			return n
		}
		if n := queued(3*coldCredit, 1); n < 3*coldCredit*9/10 {
			t.Errorf("%d of %d cold reads were queued", n, 3*coldCredit)
		}
		if n := queued(3*coldCredit, 4); n > coldCredit {
			t.Errorf("%d reads were queued although most were cached", n)
		}
	})
}

func TestEachLaneHasAReadQueue(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(8))
	withColdObject(t, nil, func(t *testing.T, _ *simfs.FS, c *coldObject) {
		c.startQueue()
		if cold := &c.s.cold; cold.queueOf(0) == cold.queueOf(1) || !c.queue(10, 1) || !<-c.done {
			t.Error("two groups share a queue, or the second queue does not read")
		}
	})
}

func TestQueuedReadIsVerified(t *testing.T) {
	withColdObject(t, nil, func(t *testing.T, sim *simfs.FS, c *coldObject) {
		c.startQueue()
		o := c.s.Group(1).objects[coldKey]
		if _, err := o.file.f.WriteAt([]byte("rot"), int64(o.t.find(5).cells[11].value())*BlockSize); err != nil {
			t.Fatal(err)
		}
		if !c.queue(10, 2) || <-c.done {
			t.Error("a damaged block was not queued, or was returned")
		}
		for i, failing := range []string{"submit", "read"} {
			sim.Before(func(op, _ string) error { return only(op == failing, syscall.EIO) })
			if !c.queue(20+2*i, 1) || <-c.done {
				t.Errorf("a failing %s went unnoticed", failing)
			}
		}
		sim.Before(nil)
	})
}

// A drive that hangs with a full queue is given up, and every read gets its answer once.
func TestQueuedReadsOnAHungDrive(t *testing.T) {
	for _, hanging := range []string{"submit", "read"} {
		withColdObject(t, func(c *Config) { c.HangTimeout, c.Detached = time.Second, true }, func(t *testing.T, sim *simfs.FS, c *coldObject) {
			c.startQueue()
			release := make(chan struct{})
			sim.Before(func(op, _ string) error {
				if op == hanging {
					<-release
				}
				return nil
			})
			for i := range coldDepth + 1 {
				if queued := c.queue(2*i, 1); queued != (i < coldDepth) {
					t.Errorf("read %d: queued %v", i, queued)
				}
			}
			for range coldDepth {
				if <-c.done {
					t.Error("a read succeeded")
				}
			}
			close(release)
			synctest.Wait()
			if err := c.s.Err(); !errors.Is(err, errHang) || len(c.done) > 0 || c.queue(900, 1) {
				t.Errorf("hanging %s: the store's error is %v, %d more answers", hanging, err, len(c.done))
			}
		})
	}
}

// The only drive of a node may hold the caller of a lone read, and is given up for it.
func TestLoneQueuedReadIsWatched(t *testing.T) {
	withColdObject(t, func(c *Config) { c.HangTimeout = time.Second }, func(t *testing.T, sim *simfs.FS, c *coldObject) {
		c.startQueue()
		sim.Before(func(op, _ string) error {
			if op == "submit" {
				time.Sleep(2 * time.Second)
			}
			return nil
		})
		if !c.queue(10, 1) || <-c.done || !errors.Is(c.s.Err(), errHang) {
			t.Errorf("the read was not failed; the store's error is %v", c.s.Err())
		}
	})
}

func TestQueuedReadsOnTheRealKernel(t *testing.T) {
	cfg := testConfig(t)
	q, err := vfs.OS{}.NewReadQueue(cfg.Dir, 1)
	if errors.Is(err, errors.ErrUnsupported) || errors.Is(err, os.ErrPermission) {
		t.Skip(err)
	} else if err != nil {
		t.Fatal(err)
	}
	q.Close()
	c := newColdObject(t, openNew(t, cfg))
	if err := c.s.Group(1).Read(coldKey, coldChain, 1000, 1, make([]byte, BlockSize), nil, false); err != nil {
		t.Fatal(err)
	}
	c.startQueue()
	if c.queue(1000, 1) {
		t.Error("a cached block was queued")
	}
	if err := c.s.Group(1).objects[coldKey].file.f.Forget(0, 2*ObjectSize); err != nil {
		t.Fatal(err)
	}
	var good atomic.Int64
	eachOf(100, func(i int) {
		if c.queue(9*i, 1+i%coldBlocksMax) && <-c.done {
			good.Add(1)
		}
	})
	if good.Load() < 90 { // the kernel refuses a read while the file is locked
		t.Errorf("%d of 100 reads were queued and succeeded", good.Load())
	}
}

// shardReader is a ColdReader that passes on whether each read succeeded.
type shardReader chan bool

func (c shardReader) ColdReadsDone(reads []*ColdRead) {
	for _, r := range reads {
		c <- r.OK
	}
}

func TestQueuedReadsOfShards(t *testing.T) {
	withColdObject(t, nil, func(t *testing.T, sim *simfs.FS, c *coldObject) {
		data, done := c.data[:50_000], make(shardReader, 1)
		id := shard.ID{Group: 1, Key: 2, Term: 3, N: 4, Size: uint32(len(data))}
		if err := c.s.Shards().Put(id, data); err != nil {
			t.Fatal(err)
		}
		read := func(off, n int) (queued, ok bool) {
			got := make([]byte, n)
			r, _ := c.s.TryReadShard(id, got, int64(off))
			if r == nil || !r.Start(done, nil) {
				return false, false
			}
			if ok = <-done; ok && !bytes.Equal(got, data[off:][:n]) {
				t.Errorf("%d bytes at %d are wrong", n, off)
			}
			return true, ok
		}
		c.startQueue()
		if queued, _ := read(0, 10); queued {
			t.Error("a read of a file that is not open was queued")
		}
		if err := c.s.Shards().Read(id, make([]byte, 1), 0); err != nil {
			t.Fatal(err)
		}
		for _, r := range [][2]int{{0, 10}, {8000, 3000}, {len(data) - 700, 700}, {20_000, 10_000}} {
			if _, ok := read(r[0], r[1]); !ok {
				t.Errorf("%d bytes at %d were not read by the queue", r[1], r[0])
			}
		}
		if queued, _ := read(30_000, 100); queued {
			t.Error("a sequential read was queued")
		}
		f, err := sim.Open(shard.Path("/", id))
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		if _, err := f.WriteAt([]byte("rot"), 40_000); err != nil {
			t.Fatal(err)
		}
		if queued, ok := read(39_000, 100); !queued || ok {
			t.Errorf("a damaged page: queued %v, returned %v", queued, ok)
		}
	})
}
