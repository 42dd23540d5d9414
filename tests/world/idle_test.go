package world

import (
	"runtime/metrics"
	"testing"
	"time"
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
		before := runs()
		time.Sleep(seconds * time.Second)
		n := (runs() - before) / seconds / 3
		t.Logf("an idle node wakes %d goroutines a second", n)
		if n == 0 || n > most {
			t.Errorf("want 1 to %d", most)
		}
	})
}
