package archive

import (
	"context"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// unfilledMax is how long a run spends on backups that need the source of a fill. Meanwhile the
// next run cannot begin, and the other VDIs wait for that one.
const unfilledMax = 10 * time.Minute

var errUnfilled error = &kindError{fmt.Errorf("its restore or import is not complete, and a run spends at most %.0f minutes on such VDIs; the next run continues",
	unfilledMax.Minutes()), syscall.EBUSY}

// needsFill reports whether a job's backup may read blocks that a fill still lacks.
func (j *job) needsFill(m *state.Map) bool {
	if j.Err != nil {
		return false
	}
	base, _ := baseOf(m, j.snap, j.points)
	return slices.ContainsFunc(m.FillsUnder(j.snap), func(fill *state.VDI) bool { return base == nil || fill.Gen > base.Gen })
}

// inOrder calls f for each job, until ctx ends. Those that need a fill come last, and share a
// deadline unless they are the only ones (F9).
func inOrder(ctx context.Context, m *state.Map, jobs []*job, f func(context.Context, *job)) error {
	var last []*job
	for _, j := range jobs {
		if j.needsFill(m) {
			last = append(last, j)
		} else if ctx.Err() != nil {
			return context.Cause(ctx)
		} else {
			f(ctx, j)
		}
	}
	limited, cancel := ctx, func() {}
	if len(last) > 0 && len(last) < len(jobs) {
		limited, cancel = context.WithTimeoutCause(ctx, unfilledMax, errUnfilled)
	}
	defer cancel()
	for _, j := range last {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		j.Err = context.Cause(limited)
		f(limited, j)
	}
	return nil
}
