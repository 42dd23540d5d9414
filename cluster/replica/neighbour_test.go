package replica_test

import (
	"bytes"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// slowFiles is a drive on which a sync takes 2 ms, and 40 ms more for each write to an object's
// file that it covers. With writes of 1 MiB that is 25 MiB a second for each file.
type slowFiles struct {
	mu     sync.Mutex
	writes map[string]int
}

func (d *slowFiles) call(op, name string) error {
	var wait time.Duration
	d.mu.Lock()
	switch {
	case op == "write" && strings.Contains(name, "/obj/"):
		d.writes[name]++
	case op == "sync" || op == "syncfs":
		wait = 2 * time.Millisecond
		for file, n := range d.writes {
			if op == "syncfs" || file == name {
				wait += time.Duration(n) * 40 * time.Millisecond
				delete(d.writes, file)
			}
		}
	}
	d.mu.Unlock()
	time.Sleep(wait)
	return nil
}

// oneCache is a drive whose every sync waits for all that was written to objects' files, as a
// drive with a volatile cache does: 4 ms, and 20 ms more for each write.
type oneCache struct {
	mu   sync.Mutex
	done time.Time // when the cache is empty
}

func (d *oneCache) call(op, name string) error {
	d.mu.Lock()
	left := max(0, time.Until(d.done))
	if op == "write" && strings.Contains(name, "/obj/") {
		d.done = time.Now().Add(left + 20*time.Millisecond)
	}
	d.mu.Unlock()
	if op == "sync" || op == "syncfs" {
		time.Sleep(left + 4*time.Millisecond)
	}
	return nil
}

// A VDI that flushes after each small write keeps a third of its rate beside one that writes 1 MiB
// at depth 8, through the same client (store rules 22 and 28, R30).
func TestSmallWriterBesideBulk(t *testing.T) {
	tier.Long(t)
	for name, slow := range map[string]func(*world.World, *world.Machine){
		"drives": func(_ *world.World, m *world.Machine) { m.Disturb((&slowFiles{writes: map[string]int{}}).call) },
		"cache":  func(_ *world.World, m *world.Machine) { m.Disturb((&oneCache{}).call) },
		"network": func(w *world.World, m *world.Machine) {
			w.Net.Slow(m.Host, 50<<20)
			m.Disturb((&slowFiles{}).onlyJournal)
		},
	} {
		t.Run(name, func(t *testing.T) {
			seconds, part := time.Duration(1), 3
			if name == "cache" {
				seconds, part = 12, 4 // with few turns, chance decides; and the first one comes late
			}
			// The default size: a small journal would slow down all writers (store rule 22).
			journal := func(_ *world.Machine, o *daemon.Options) { o.Node.Store.JournalBytesMax = 1 << 30 }
			world.Run(t, world.Options{Groups: 64, Setup: journal}, func(t *testing.T, w *world.World) {
				w.Create("small", 1<<30)
				w.Create("bulk", objstore.ObjectSize)
				guest, m := w.Program("guest"), w.Map()
				small, bulk := guest.Disk("small"), guest.Disk("bulk")
				var index uint32 // an object with the bulk writer's primary, in another group
				for theirs := m.Group(m.GroupFor(m.Working("bulk"), 0)); ; index++ {
					if g := m.Group(m.GroupFor(m.Working("small"), index)); g != theirs && g.Primary == theirs.Primary {
						break
					}
				}
				for _, m := range w.Machines() {
					slow(w, m)
				}
				rate := func(seconds time.Duration) (n int) {
					for end := w.Now() + seconds*time.Second; w.Now() < end; n++ {
						if _, err := small.WriteAt(fill(1), int64(index)*objstore.ObjectSize); err != nil || small.Flush() != nil {
							t.Fatal("write and flush:", err)
						}
					}
					return n / int(seconds)
				}
				alone := rate(1)
				var stop atomic.Bool
				var written atomic.Int32
				var wg sync.WaitGroup
				for i := range int64(8) {
					wg.Go(func() {
						for data := bytes.Repeat([]byte{2}, 1<<20); !stop.Load(); written.Add(1) {
							if _, err := bulk.WriteAt(data, i%4<<20); err != nil {
								t.Error(err)
								return
							}
						}
					})
				}
				time.Sleep(500 * time.Millisecond)
				beside := rate(seconds)
				stop.Store(true)
				wg.Wait()
				t.Logf("%d flushed writes a second alone, %d beside %d MiB", alone, beside, written.Load())
				if beside < alone/part || written.Load() < 16 {
					t.Fail()
				}
				thaw(w)
				w.Net.HealAll()
				w.Whole()
			})
		})
	}
}

// onlyJournal is a drive whose objects' files take no time.
func (d *slowFiles) onlyJournal(op, name string) error {
	if strings.Contains(name, "/obj/") {
		return nil
	}
	return d.call(op, name)
}

// Small writes follow a large one to the same group, over a slow network. They stay behind it on
// its lane: no entry is refused, or sent twice.
func TestR30GroupKeepsItsLaneWhileEntriesAreUnderWay(t *testing.T) {
	withOne(t, world.Options{}, func(t *testing.T, r *one) {
		large := writer(r.disk, r.off(16), make([]byte, 1<<20))
		for range 2 { // the first has the lanes for bulk data dialed
			eachObject(t, 1, large)
		}
		r.write(0, 2)
		var sent, refused atomic.Int32
		r.when(func(m *world.Message) world.Fate {
			if m.Kind == wire.KindAppend && m.Answer {
				refused.Add(1)
			} else if m.Kind == wire.KindAppend {
				sent.Add(1)
			}
			return world.Arrives
		})
		r.Net.Slow(r.others[0].Host, 10<<20)
		var wg sync.WaitGroup
		wg.Go(func() { eachObject(t, 1, large) })
		time.Sleep(20 * time.Millisecond)
		r.write(0, 3)
		wg.Wait()
		r.Pass(time.Second)
		if sent.Load() != 4 || refused.Load() != 0 {
			t.Errorf("2 entries for 2 secondaries were sent %d times, and refused %d times", sent.Load(), refused.Load())
		}
		r.Net.HealAll()
		r.Whole()
	})
}

// A machine with many processors uses all its lanes, and survives what breaks them.
func TestR30ManyLanes(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(16))
	for name, o := range map[string]world.Options{"open": {}, "secure": {Secure: true}} {
		t.Run(name, func(t *testing.T) {
			o.Groups = 64
			world.Run(t, o, func(t *testing.T, w *world.World) {
				const objects = 96
				w.Create("d", objects*objstore.ObjectSize)
				d, want := w.Program("guest").Disk("d"), make([]byte, wire.BulkBytes)
				round := func(x byte) {
					copy(want, bytes.Repeat([]byte{x}, len(want)))
					eachObject(t, objects, writer(d, 0, want))
					copy(want, fill(x+1))
					eachObject(t, objects, writer(d, 0, fill(x+1)))
				}
				round(0)
				w.Machine(0).Node().Engine().SpreadOverAllLanes()
				round(1)
				if n := w.Machine(0).Node().Engine().LanesUsed(); n < 12 {
					t.Errorf("a node has %d connections to two others", n)
				}
				time.AfterFunc(time.Millisecond/4, func() { w.Net.Reset("n0", "n1"); w.Net.Reset("guest", "n2") })
				round(3)
				w.Machine(1).Kill()
				round(5)
				w.Machine(1).Start()
				w.Whole()
				for i := range int64(objects) {
					d.Holds(want, i*objstore.ObjectSize, "afterwards")
				}
			})
		})
	}
}
