package simulation

import (
	"maps"
	"slices"
	"sync"
)

// tally notes by name what happened in a run, so that a summary shows what the runs have covered.
type tally struct {
	mu   sync.Mutex
	seen map[string]bool
}

func (t *tally) add(what string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.seen == nil {
		t.seen = map[string]bool{}
	}
	t.seen[what] = true
}

func (t *tally) names() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Sorted(maps.Keys(t.seen))
}
