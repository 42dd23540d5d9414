package replica

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/internal/load"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// R30: a primary has several connections to another node, its lanes. All that a group sends to a
// member uses one of them, which keeps its order. A change of lane is like a new connection: pump
// sends all unacknowledged entries again, and the member skips those that it has.

// peerNode is what the lanes to one node share.
type peerNode struct {
	node   state.NodeID
	lanes  []*peer      // each is dialed at its first use
	spread wire.Spread  // over those for small messages
	heard  atomic.Int64 // when the node last said anything, as time since start
	signs  load.Peer    // its speed, and whether it stays out of our sets for that (slow.go)

	inc       uint64      // by the newest map; peers.mu guards it
	restarted atomic.Bool // inc has changed since keepsUp last looked

	signLane atomic.Pointer[peer] // on which the last sign was asked for

	creditsMu sync.Mutex
	// by disk: its room and its pressure, as it said last (store rules 19 and 22)
	credits map[uint32]*peerDrive
}

func newPeerNode(e *Engine, id state.NodeID) *peerNode {
	n := &peerNode{node: id, credits: map[uint32]*peerDrive{}}
	for range e.lanes.Count() {
		n.lanes = append(n.lanes, &peer{peerNode: n, e: e, calls: new(wire.Calls)})
	}
	n.signLane.Store(n.lanes[0])
	return n
}

// lane returns the connection to the same node that suits a group's traffic.
func (p *peer) lane(id state.GroupID, bulk bool) *peer {
	lanes := p.e.lanes
	if lanes > 1 && !bulk {
		lanes = p.spread.Lanes()
	}
	return p.lanes[lanes.Of(id.Index(), bulk)]
}

// saturated takes the report that a reader of this lane has little time left.
func (p *peer) saturated() {
	if slices.Contains(p.lanes[:p.e.lanes], p) {
		p.spread.Widen(p.e.lanes)
	}
}

// connected says that some lane is.
func (n *peerNode) connected() bool {
	for _, p := range n.lanes {
		if p.current() != nil {
			return true
		}
	}
	return false
}

// busiest returns the lane that has carried the most data since the last call; without any, the
// same as then. A lane that is connected goes before one that is not.
func (n *peerNode) busiest() *peer {
	best, most := n.signLane.Load(), int64(0)
	for _, p := range n.lanes {
		if bytes := p.carried.Swap(0); p.current() != nil && (bytes > most || best.current() == nil) {
			best, most = p, bytes
		}
	}
	n.signLane.Store(best)
	return best
}

// newMember returns a member whose messages begin on the group's lane for small or bulk data.
func (l *leading) newMember(who state.Member, bulk bool) *member {
	m := &member{Member: who}
	m.lane.Store(l.e.peer(who.Node).lane(l.id, bulk))
	return m
}

// peer is the lane that the group uses for a member now.
func (m *member) peer() *peer { return m.lane.Load() }

// steer moves a member to the lane that suits an entry, before that is added to the log. mu is
// held.
func (l *leading) steer(m *member, en *entry) {
	invariant.Held(&l.mu)
	bulk := len(en.Data) >= wire.BulkBytes
	to := m.peer().lane(l.id, bulk)
	if to == m.peer() || en.Kind != objstore.KindWrite || !l.mayChangeLane(m, bulk) {
		return
	}
	if to.current() == nil {
		to.ensure()
		return
	}
	m.lane.Store(to)
}

// mayChangeLane says that nothing but entries is on its way to a member, whose order a change could
// break. Bulk data leaves the lane of small requests at once, since a busy group always has entries
// under way. Any other change waits until there are none, so that nothing is sent twice. mu is
// held.
func (l *leading) mayChangeLane(m *member, toBulk bool) bool {
	return l.serves() && m.membership == inSync && m.joiner == nil && !m.keepsLane && (toBulk || m.acked == l.log.last)
}
