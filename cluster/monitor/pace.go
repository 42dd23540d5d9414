package monitor

import (
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// When a cluster forms, starts or loses its quorum, all nodes ask others for the reason at the same
// time. Each node would get requests in proportion to the number of nodes, just when it needs its
// processors for raft and leases. So the nodes of a large cluster ask less often.
const (
	smallCluster = 7                      // up to so many nodes ask at every look
	pausePerNode = 500 * time.Millisecond // for each further one
	askPauseMax  = 2 * assessmentAge / 3
)

// askPause is the least time between two rounds of such requests.
func askPause(nodes int) time.Duration {
	return min(time.Duration(max(nodes-smallCluster, 0))*pausePerNode, askPauseMax)
}

// size is the number of nodes that may be asking.
func (s *Monitor) size(m *state.Map) (nodes int) {
	if !m.Formatted() {
		return len(s.node.Met())
	}
	for _, n := range m.Nodes {
		if !n.Removed {
			nodes++
		}
	}
	return nodes
}

// audience is whom a look asks.
type audience int

const (
	allMet audience = iota
	theMissing
	theVoters
)

// answers are those that the last look has got from other nodes.
type answers struct {
	from  audience
	nodes []manage.Node
	at    time.Time
}

// of returns the answers of an audience in a cluster of some size. It calls ask unless the last
// ones are recent enough.
func (a *answers) of(from audience, size int, ask func() []manage.Node) []manage.Node {
	if from != a.from || len(a.nodes) == 0 || time.Since(a.at) >= askPause(size) {
		*a = answers{from: from, nodes: ask()}
		a.at = time.Now()
	}
	return slices.Clone(a.nodes)
}
