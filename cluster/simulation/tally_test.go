package simulation

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
)

// tally counts by name what happened, so that a summary shows what the runs have covered.
type tally struct {
	mu     sync.Mutex
	counts map[string]int
}

func (t *tally) add(what string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.counts == nil {
		t.counts = map[string]int{}
	}
	t.counts[what]++
}

// addRun counts once each thing that happened in a run.
func (t *tally) addRun(run *tally) {
	for what := range run.counts {
		t.add(what)
	}
}

// String has a line for each name.
func (t *tally) String() string {
	var b strings.Builder
	for _, what := range slices.Sorted(maps.Keys(t.counts)) {
		fmt.Fprintf(&b, "%6d  %s\n", t.counts[what], what)
	}
	return b.String()
}
