package procfs

import (
	"slices"
	"sync"
)

// recentMax is how many finds are remembered.
const recentMax = 32

var recentHolders recent

// held is where a socket was found.
type held struct {
	pid int
	fd  string
}

// recent has the last finds. It only orders a search, so an outdated entry does no harm. A nil one
// remembers nothing.
type recent struct {
	mu   sync.Mutex
	list []held
}

func (r *recent) add(h held) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	others := slices.DeleteFunc(r.list, func(x held) bool { return x == h })
	r.list = append([]held{h}, others[:min(len(others), recentMax-1)]...)
}

func (r *recent) newestFirst() []held {
	if r == nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.list)
}
