package replica

import (
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// RoundTrips returns how long the signs of life take (signs.go), for the nodes that this one has
// lately exchanged data with.
func (e *Engine) RoundTrips() map[state.NodeID]time.Duration {
	peers, now, all := e.peers.all(), time.Now(), map[state.NodeID]time.Duration{}
	for _, p := range peers {
		if d, _, _ := e.slow.Delay(&p.signs, now); d > 0 {
			all[p.node] = d
		}
	}
	return all
}

// Queues returns how much longer than the quickest so far the signs of life take now.
func (e *Engine) Queues() map[state.NodeID]time.Duration {
	peers, now, all := e.peers.all(), time.Now(), map[state.NodeID]time.Duration{}
	for _, p := range peers {
		// A node that is silent, or is left out, has a finding of its own.
		d, least, underWay := e.slow.Delay(&p.signs, now)
		if d > least && !p.signs.Slow() && (!underWay || !e.silent(now.Sub(p.lastHeard()))) {
			all[p.node] = d - least
		}
	}
	return all
}
