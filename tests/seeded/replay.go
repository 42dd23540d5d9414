//go:build replay

package seeded

import (
	"fmt"
	"runtime"
	"testing"
)

// This file needs the runtime of tests/replay, which sets its build tag.

func replay(t *testing.T, run Run) {
	r := Stream(run.Seed, fmt.Sprint("schedule ", run.Schedule))
	runtime.ReplayNext(r.Uint64(), []uint64{0, 3, 10, 50}[r.IntN(4)])
	t.Cleanup(func() {
		steps, trace := runtime.ReplayTrace()
		if steps == 0 {
			t.Error("the test has started no bubble")
		}
		fmt.Printf("%s%016x of %d steps\n", TracePrefix, trace, steps)
	})
}

// Aside calls f without changing the run.
func Aside(f func()) {
	runtime.ReplayMute(true)
	defer runtime.ReplayMute(false)
	f()
}
