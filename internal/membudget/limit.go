package membudget

import (
	"log/slog"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"

	"github.com/sheepdog-go/sheepdog/internal/units"
)

// programBytes is what the process takes outside Go's runtime, mostly for its code.
const programBytes = 32 << 20

// Limit has the garbage collector keep the process within a budget, until stop is called. The
// environment variable GOMEMLIMIT takes precedence.
//
// Some data cannot be dropped, such as the list of objects. If it outgrows the budget, a fixed
// limit would keep the collector running all the time. So the limit then follows the live heap, and
// the log has a warning. next is its advice, which depends on the flags of the program.
func Limit(budget int64, next string, log *slog.Logger) (stop func()) {
	if os.Getenv("GOMEMLIMIT") != "" {
		return func() {}
	}
	l := &limiter{budget: budget, warnAbove: budget, next: next, log: log}
	previous := debug.SetMemoryLimit(-1)
	l.adjust()
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.stopped = true
		debug.SetMemoryLimit(previous)
	}
}

type limiter struct {
	budget int64
	next   string
	log    *slog.Logger

	mu        sync.Mutex // guards what follows
	limit     int64
	warnAbove int64
	stopped   bool
}

// adjust runs after each collection, so an idle process needs no timer for it.
func (l *limiter) adjust() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stopped {
		return
	}
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(sample)
	live := int64(sample[0].Value.Uint64())
	needed := live + live/3 + programBytes
	if limit := max(l.budget, needed) - programBytes; limit != l.limit { // the call stops the world
		l.limit = limit
		debug.SetMemoryLimit(limit)
	}
	if needed > l.warnAbove {
		l.warnAbove = needed + needed/4
		l.log.Warn("the node needs more memory than its budget", "budget", units.Human(uint64(l.budget)),
			"needed", units.Human(uint64(needed)), "next", l.next)
	}
	runtime.AddCleanup(new([64]byte), (*limiter).adjust, l)
}
