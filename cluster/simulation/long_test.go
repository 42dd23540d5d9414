package simulation

import (
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
)

// longRound is after how many faults everything is mended, and what is known of the past forgotten.
const longRound = 50

// After longFirst rounds all that is made once is there. What the nodes take is the least of
// longFirst measurements, since buffers come and go, and what leaked is in all of them: the next
// ones, and the last ones, are compared.
const longFirst = 4

// TestLong has one cluster live through many faults (-sim.long 1000): afterwards its nodes have as
// many goroutines as before, and as much memory, give or take what connections happen to be there:
// what leaked at every twentieth fault, or 6 KB at each, would show. Nobody joins and nobody
// leaves, so that there are as many nodes; what disks and raft's logs hold is not counted, since
// those of the simulation are memory.
func TestLong(t *testing.T) {
	if *simLong == 0 {
		t.Skip("-sim.long 1000 has a cluster live through 1000 faults")
	}
	seed := *simSeed
	if seed == 0 {
		seed = uint64(time.Now().UnixMilli())
	}
	synctest.Test(t, func(t *testing.T) {
		b := beginningOf(seed)
		b.has[nvmeHosts] = false // each host leaves an address behind
		w := newSim(t, seed, b)
		w.terse = true
		for range 3 {
			w.addMachine("", 64)
		}
		if !w.format(3) {
			t.FailNow()
		}
		for i := range 2 {
			if v := w.create(w.name("v", i), i == 1); v != nil {
				w.useVolume(v)
			}
		}
		var took []use
		for done := 0; ; done += longRound {
			if !w.rest() {
				break
			}
			took = append(took, w.measure())
			t.Logf("%5d faults, %8s: %v", done, w.Now().Round(time.Second), took[len(took)-1])
			if done >= *simLong {
				break
			}
			w.resting.Store(false)
			w.faults(seed+uint64(done), longRound)
		}
		if n := len(took); n >= 3*longFirst {
			before, after := least(took[longFirst:2*longFirst]), least(took[n-longFirst:])
			t.Logf("before: %v; after: %v", before, after)
			if after.goroutines > before.goroutines+before.goroutines/5 {
				t.Errorf("%d goroutines, %d before", after.goroutines, before.goroutines)
			}
			if after.heap > before.heap+before.heap/2 {
				t.Errorf("%d bytes of memory, %d before", after.heap, before.heap)
			}
		} else {
			t.Errorf("%d measurements are not enough to compare: more faults", n)
		}
		t.Logf("seed %d: %d operations answered, %d unknown", seed, w.done.ops.Load(), w.done.unknown.Load())
		w.endAll()
	})
}

// least is the least of each.
func least(list []use) use {
	u := list[0]
	for _, x := range list[1:] {
		u.goroutines, u.heap, u.disks = min(u.goroutines, x.goroutines), min(u.heap, x.heap), min(u.disks, x.disks)
	}
	return u
}

// faults happens to the cluster, everything but joining and leaving.
func (w *sim) faults(seed uint64, n int) {
	excluded := only("people", "dies", "rescue", "damage", "replace")
	d := driverOf(w, seed, func(name string) int { return 1 - excluded(name) })
	for range n {
		d.fault()
	}
	d.heal()
}

// rest mends everything and has all clients end.
func (w *sim) rest() bool {
	w.Net.HealAll()
	ok := w.until(healTime, "every group is whole", w.WholeNow)
	w.resting.Store(true)
	ok = w.until(healTime, "clients come to an end", func() bool { return w.using.Load() == 0 }) && ok
	for _, v := range w.volumes {
		v.mu.Lock()
		v.events, v.sessions = nil, nil
		v.mu.Unlock()
	}
	w.mu.Lock()
	w.losses, w.sightings = nil, nil
	w.mu.Unlock()
	time.Sleep(time.Minute) // timers of what has ended
	return ok
}

// use is what the nodes take.
type use struct {
	goroutines int
	heap       int64 // bytes, without the disks and raft's logs
	disks      int64
}

func (u use) String() string {
	return fmt.Sprintf("%d goroutines, heap %.1f MB, and %.1f MB of disks", u.goroutines, float64(u.heap)/1e6, float64(u.disks)/1e6)
}

func (w *sim) measure() (u use) {
	var m runtime.MemStats
	for range 3 {
		runtime.GC()
	}
	runtime.ReadMemStats(&m)
	for _, x := range w.machines {
		u.disks += x.Memory()
	}
	u.goroutines, u.heap = runtime.NumGoroutine(), int64(m.HeapAlloc)-u.disks
	return u
}
