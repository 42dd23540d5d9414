package procfs

import (
	"net/netip"
	"sync"
	"time"
)

const (
	// hintsMax is how many entries a table of hints has at most.
	hintsMax = 1 << 13
	// turnWaitMax keeps the search for a client with a million files from holding up all others.
	turnWaitMax = 2 * time.Second
)

var seenSoFar = newSeen()

// seen is what earlier searches have come across. The nodes of one machine look for each other's
// listeners again and again, and for connections that arrive together, so one search serves many.
// It only orders a search, so an outdated entry does no harm.
type seen struct {
	turn    chan struct{} // full while a search goes through many processes
	sockets hints[string, held]
	users   hints[netip.Addr, int] // the process that had the last socket with an address
}

func newSeen() *seen { return &seen{turn: make(chan struct{}, 1)} }

// takeTurn waits for the searches that came earlier, but at most for turnWaitMax.
func (s *seen) takeTurn() (waited bool, end func()) {
	waited = len(s.turn) > 0
	select {
	case s.turn <- struct{}{}:
		return waited, func() { <-s.turn }
	case <-time.After(turnWaitMax):
		return true, func() {}
	}
}

// hints is a table that is cleared when it is full.
type hints[K comparable, V any] struct {
	mu    sync.Mutex
	table map[K]V
}

func (h *hints[K, V]) set(key K, value V) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.table == nil || len(h.table) == hintsMax {
		h.table = map[K]V{}
	}
	h.table[key] = value
}

func (h *hints[K, V]) get(key K) V {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.table[key]
}
