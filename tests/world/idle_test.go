package world

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
)

// runs is about how often goroutines have been given a processor: the runtime notes one in eight.
func runs() (n uint64) {
	sample := []metrics.Sample{{Name: "/sched/latencies:seconds"}}
	metrics.Read(sample)
	for _, count := range sample[0].Value.Float64Histogram().Counts {
		n += 8 * count
	}
	return n
}

// The time is virtual, so the machine's load hardly changes the count. If a new loop makes this
// test fail, see package beat.
func TestIdleNodesSleep(t *testing.T) {
	const seconds, most = 60, 370
	Run(t, Options{}, func(t *testing.T, w *World) {
		w.Create("alpha", 64<<20)
		if _, err := w.Machine(0).Disk("alpha").WriteAt(make([]byte, 4096), 0); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		// The garbage collector's goroutines would count too, and on a busy machine they can add
		// more than half. GC returns only when the last sweep has ended.
		defer debug.SetGCPercent(debug.SetGCPercent(-1))
		runtime.GC()
		before := runs()
		time.Sleep(seconds * time.Second)
		n := (runs() - before) / seconds / 3
		t.Logf("an idle node wakes %d goroutines a second", n)
		if n == 0 || n > most {
			t.Errorf("want 1 to %d", most)
		}
	})
}

// There are many more pairs than nodes, so an idle pair must cost almost nothing.
// Only the routes of the leader are probed often. A stall starts further probes, which have to end.
func TestIdleZonesProbeSeldom(t *testing.T) {
	var mu sync.Mutex
	pings, proofs := map[[2]string]int{}, map[[2]string]int{}
	count := func(m *Message) Fate {
		if m.Kind == wire.KindPing && !m.Answer && m.Flags&wire.FlagPath != 0 {
			mu.Lock()
			defer mu.Unlock()
			if pair := [2]string{m.From, m.To}; m.ID == 0 {
				pings[pair]++
			} else { // the proof that goes with a lease (R37)
				proofs[pair]++
			}
		}
		return Arrives
	}
	zone := func(m *Machine) string { return fmt.Sprint("zone", m.index%3) }
	setup := func(m *Machine, o *daemon.Options) { o.Node.Zone = zone(m) }
	Run(t, Options{Nodes: 6, Setup: setup, Intercept: count}, func(t *testing.T, w *World) {
		w.Create("alpha", 64<<20)
		leader := w.Leader()
		stalled := w.Machine((leader.index + 3) % 6) // in the leader's zone
		stalled.Pause()
		time.Sleep(400 * time.Millisecond)
		stalled.Resume()
		time.Sleep(15 * time.Second)
		mu.Lock()
		if pings[[2]string{leader.Host, stalled.Host}] == 0 {
			t.Error("the stall has started no probe")
		}
		clear(pings)
		clear(proofs)
		mu.Unlock()
		time.Sleep(30 * time.Second)
		mu.Lock()
		defer mu.Unlock()
		for _, a := range w.Machines() {
			for _, b := range w.Others(a) {
				if n := pings[[2]string{a.Host, b.Host}]; zone(a) == zone(b) && n > 0 || a != leader && b != leader && n > 2 {
					t.Errorf("%s has pinged %s %d times in 30 s", a.Host, b.Host, n)
				}
				if n := proofs[[2]string{a.Host, b.Host}]; n > 30 || b != leader && n > 0 {
					t.Errorf("%s has sent %s %d proofs in 30 s", a.Host, b.Host, n)
				}
			}
		}
	})
}
