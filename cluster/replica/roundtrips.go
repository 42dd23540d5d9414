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
