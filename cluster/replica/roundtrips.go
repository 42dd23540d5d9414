package replica

import (
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// RoundTrips returns how long the signs of life take (slow.go), for the nodes that this one has
// lately exchanged data with.
func (e *Engine) RoundTrips() map[state.NodeID]time.Duration {
	peers, now, all := e.peers.all(), time.Now(), map[state.NodeID]time.Duration{}
	e.slow.mu.Lock()
	defer e.slow.mu.Unlock()
	for _, p := range peers {
		if d := p.signs.delay(now); d > 0 {
			all[p.node] = d
		}
	}
	return all
}

// Queues returns how much longer than the quickest so far the signs of life take now.
func (e *Engine) Queues() map[state.NodeID]time.Duration {
	peers, now, all := e.peers.all(), time.Now(), map[state.NodeID]time.Duration{}
	e.slow.mu.Lock()
	defer e.slow.mu.Unlock()
	for _, p := range peers {
		// A node that is silent, or is left out, has a finding of its own.
		if d := p.signs.delay(now) - p.signs.least; d > 0 && !p.slow.Load() && (p.signs.asked.IsZero() || !e.silent(now.Sub(p.lastHeard()))) {
			all[p.node] = d
		}
	}
	return all
}
