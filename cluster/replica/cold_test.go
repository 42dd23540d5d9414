package replica_test

import (
	"bytes"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

const (
	seekTime    = 5 * time.Millisecond
	coldObjects = 128
	coldDepth   = 32
)

// seeks makes every read of an object's file take a while, and counts those under way.
type seeks struct {
	each time.Duration

	mu        sync.Mutex
	now, most int
	all       int
}

func (s *seeks) call(op, name string) error {
	if op != "read" || !strings.Contains(name, "/obj/") {
		return nil
	}
	s.mu.Lock()
	s.now, s.all = s.now+1, s.all+1
	s.most = max(s.most, s.now)
	s.mu.Unlock()
	time.Sleep(s.each)
	s.mu.Lock()
	s.now--
	s.mu.Unlock()
	return nil
}

func (s *seeks) counts() (most, all int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.most, s.all
}

// largeCache keeps all tables that are loaded, and has no scrub load any.
func largeCache(_ *world.Machine, o *daemon.Options) {
	o.Node.Store.TableCacheBytes, o.Node.Store.ScrubPeriod = 64<<20, 10000*time.Hour
}

// chill restarts all nodes, so that no table is in memory, and makes their drives slow.
func chill(w *world.World, each time.Duration) (drives []*seeks) {
	w.Propose(&state.Command{Set: &state.Set{Key: "scrub-speed", Value: "1"}})
	for _, m := range w.Machines() {
		if err := m.Stop(); err != nil {
			w.T.Fatal(err)
		}
		m.Start()
		w.Pass(5 * time.Second)
	}
	for _, m := range w.Machines() {
		drives = append(drives, &seeks{each: each})
		m.Disturb(drives[len(drives)-1].call)
		m.FS().SetUncached(true)
	}
	return drives
}

func thaw(w *world.World) {
	for _, m := range w.Machines() {
		m.Disturb(nil)
	}
}

// eachObject calls f for the first n objects, coldDepth at a time.
func eachObject(t *testing.T, n int64, f func(off int64) error) {
	var next atomic.Int64
	var wg sync.WaitGroup
	for range coldDepth {
		wg.Go(func() {
			for i := next.Add(1); i <= n; i = next.Add(1) {
				if err := f((i - 1) * objstore.ObjectSize); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
}

func writer(d *world.Disk, at int64, data []byte) func(int64) error {
	return func(off int64) error {
		_, err := d.WriteAt(data, off+at)
		return err
	}
}

// Requests for objects whose tables are on the drives load them side by side, on the primaries and
// on the secondaries. Another VDI, on the same connections and in the same groups, is served
// meanwhile.
func TestR29ColdRequestsLoadInParallel(t *testing.T) {
	type change struct {
		reads    int // from a drive, one after the other: header, table, edge
		kind     wire.Kind
		off, len int64
	}
	for name, c := range map[string]change{
		"write":         {2, wire.KindWrite, 4096, 4096},
		"partial write": {3, wire.KindWrite, 512, 512},
		"partial zeros": {4, wire.KindZero, 512, 4096},
		"trim":          {2, wire.KindTrim, 0, 4096},
		"extents":       {2, wire.KindExtents, 0, 4096},
	} {
		t.Run(name, func(t *testing.T) {
			world.Run(t, world.Options{Groups: 64, Setup: largeCache}, func(t *testing.T, w *world.World) {
				w.Create("cold", coldObjects*objstore.ObjectSize)
				w.Create("warm", objstore.ObjectSize)
				guest := w.Program("guest")
				cold, warm := guest.Disk("cold"), guest.Disk("warm")
				want := bytes.Repeat([]byte{1}, 8192)
				eachObject(t, coldObjects, writer(cold, 0, want))
				drives := chill(w, seekTime)
				eachObject(t, 1, writer(warm, 0, fill(3)))

				var stop atomic.Bool
				var longest time.Duration
				var wg sync.WaitGroup
				wg.Go(func() {
					for ; !stop.Load(); time.Sleep(time.Millisecond) {
						at := w.Now()
						eachObject(t, 1, writer(warm, 0, fill(3)))
						longest = max(longest, w.Now()-at)
					}
				})
				data := make([]byte, c.len)
				if c.kind == wire.KindWrite {
					data = fill(2)[:c.len]
				}
				began := w.Now()
				eachObject(t, coldObjects, func(off int64) error {
					op := &client.Op{Kind: c.kind, Off: uint64(off + c.off), Len: uint64(c.len)}
					if c.kind == wire.KindWrite {
						op.Data = data
					}
					return cold.Do(op)
				})
				took := w.Now() - began
				stop.Store(true)
				wg.Wait()

				most, all := drives[0].counts()
				t.Logf("%v; the other VDI waited %v; a drive had %d reads, %d at once", took, longest, all, most)
				ideal := time.Duration(c.reads) * seekTime * coldObjects / coldDepth
				if took > 2*ideal || all < coldObjects/8 {
					t.Errorf("%d requests with %d reads on one drive took %v; ideal is %v", coldObjects, all, took, ideal)
				}
				if longest > 3*seekTime {
					t.Errorf("a write to another VDI took %v", longest)
				}
				thaw(w)
				if c.kind != wire.KindExtents {
					copy(want[c.off:], data)
				}
				for i := range int64(coldObjects) {
					cold.Holds(want, i*objstore.ObjectSize, fmt.Sprint("object ", i))
				}
				w.Whole()
			})
		})
	}
}

// A write to a warm object follows a trim of a cold object of the same group, and then a flush. The
// secondaries take all three in that order, and no node is taken out of the set.
func TestR29BacklogKeepsTheOrder(t *testing.T) {
	var refused atomic.Int32
	noHints := func(m *world.Message) world.Fate {
		if m.Kind == wire.KindAppend && m.Answer {
			refused.Add(1)
		}
		return lose(wire.KindPreload)(m)
	}
	world.Run(t, world.Options{Groups: 1, Setup: largeCache, Intercept: noHints}, func(t *testing.T, w *world.World) {
		w.Create("d", 1<<30)
		d := w.Program("guest").Disk("d")
		eachObject(t, 1, writer(d, 0, fill(1)))
		chill(w, 100*time.Millisecond)
		index := w.Map().Index
		refused.Store(0)
		var wg sync.WaitGroup
		wg.Go(func() {
			eachObject(t, 1, func(int64) error { return d.Do(&client.Op{Kind: wire.KindTrim, Len: 4096}) })
		})
		time.Sleep(250 * time.Millisecond) // the secondaries load the first object
		eachObject(t, 1, writer(d, objstore.ObjectSize, fill(3)))
		if err := d.Flush(); err != nil {
			t.Fatal(err)
		}
		wg.Wait()
		if n, now := refused.Load(), w.Map().Index; n > 0 || now != index {
			t.Errorf("%d entries were refused, and the cluster map changed %d times", n, now-index)
		}
		thaw(w)
		w.Whole()
	})
}

// Two clients of a shared VDI write different sectors of one block. Both read the block before
// either is numbered, and both sectors stay.
func TestR29EdgeThatChangedIsReadAgain(t *testing.T) {
	withDisk(t, world.Options{Nodes: 3, Setup: largeCache}, &state.CreateVDI{Name: "d", Size: 1 << 30, Shared: true}, func(t *testing.T, r *one) {
		other := r.Program("other").Disk("d")
		chill(r.World, 100*time.Millisecond)
		want := fill(1)
		var wg sync.WaitGroup
		for i, d := range []*world.Disk{r.disk, other} {
			sector := want[i*512:][:512]
			copy(sector, fill(byte(2+i)))
			wg.Go(func() { eachObject(t, 1, writer(d, r.off(0)+int64(i)*512, sector)) })
		}
		wg.Wait()
		r.disk.Holds(want, r.off(0), "two sectors")
		thaw(r.World)
		r.Whole()
	})
}

// After a move the group remembers no entry. A load must count all the same, or it would be
// repeated without end.
func TestR29EdgeIsLoadedAfterAMove(t *testing.T) {
	withOne(t, world.Options{Nodes: 3, Disks: 2, Setup: largeCache}, func(t *testing.T, r *one) {
		chill(r.World, 10*time.Millisecond)
		r.settled()
		_, to := r.disks(r.primary)
		r.move(r.primary, to)
		r.checkpoint(r.primary)
		want, done := fill(1), make(chan struct{})
		copy(want, fill(2)[:512])
		go func() {
			if _, err := r.disk.WriteAt(want[:512], r.off(0)); err == nil {
				close(done)
			}
		}()
		if !answered(done, 5*time.Second) {
			t.Fatal("the write is not answered")
		}
		r.disk.Holds(want, r.off(0), "one sector")
		thaw(r.World)
	})
}

// Store rule 37: the primary reads a header and a table, and nobody waits for the other drives. The
// write is there when the primary dies just after it.
func TestSmallWriteWaitsForNoTableOfASecondary(t *testing.T) {
	world.Run(t, world.Options{Groups: 1, Setup: largeCache}, func(t *testing.T, w *world.World) {
		w.Create("d", 1<<30)
		d := w.Program("guest").Disk("d")
		eachObject(t, 1, writer(d, 0, fill(1)))
		if err := d.Flush(); err != nil {
			t.Fatal(err)
		}
		drives := chill(w, 20*time.Millisecond)
		eachObject(t, 1, writer(d, 0, fill(2)))
		var readers []*world.Machine
		for i, drive := range drives {
			if _, all := drive.counts(); all > 0 {
				readers = append(readers, w.Machines()[i])
			}
		}
		if len(readers) != 1 {
			t.Fatalf("%d nodes have read their drives", len(readers))
		}
		readers[0].Kill()
		d.Holds(fill(2), 0, "the deferred write")
		thaw(w)
		readers[0].Start()
		w.Whole()
	})
}

func TestIdleClientLetsNodesRest(t *testing.T) {
	withDisk(t, world.Options{Nodes: 3, Setup: largeCache}, &state.CreateVDI{Name: "d", Size: 1 << 30}, func(t *testing.T, r *one) {
		time.Sleep(90 * time.Second)
		awake := 0
		for range 50 {
			time.Sleep(100 * time.Millisecond)
			for _, m := range r.Machines() {
				if !m.Node().Engine().Resting() {
					awake++
				}
			}
		}
		if awake > 0 {
			t.Errorf("nodes were awake in %d of 150 looks", awake)
		}
	})
}
