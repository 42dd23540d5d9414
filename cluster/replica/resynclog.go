package replica

import (
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// resyncLogRest is how long the log is silent about a node after the end of its resync. Resyncs
// within that time, as of a node that flaps, are added up and logged together afterwards.
const resyncLogRest = time.Minute

// resyncLog sums up the resyncs of all groups that this node is the primary of. It logs one line
// when they begin for another node, and one when they have ended.
type resyncLog struct {
	mu    sync.Mutex
	nodes map[state.NodeID]*nodeResync
}

// nodeResync is what has happened for one node since its last lines.
type nodeResync struct {
	silentUntil  time.Time
	announced    bool      // the first line is in the log
	began, ended time.Time // of the first resync and of the last; zero if there was none
	running      int

	groups, failures, objects int
	bytes                     int64
}

// begin notes that the resync of one group has begun.
func (r *resyncLog) begin(node state.NodeID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.nodes == nil {
		r.nodes = map[state.NodeID]*nodeResync{}
	}
	if r.nodes[node] == nil {
		r.nodes[node] = &nodeResync{}
	}
	n := r.nodes[node]
	if n.began.IsZero() {
		n.began = time.Now()
	}
	n.running++
}

// copied counts the bytes that were sent for an object, even if its copy has failed.
func (r *resyncLog) copied(node state.NodeID, bytes int, complete bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.nodes[node]
	n.bytes += int64(bytes)
	if complete {
		n.objects++
	}
}

// end notes that the resync of one group has ended.
func (r *resyncLog) end(node state.NodeID, joined bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := r.nodes[node]
	n.running--
	n.ended = time.Now()
	if joined {
		n.groups++
	} else {
		n.failures++
	}
}

// write logs the lines that are due.
func (r *resyncLog) write(log *slog.Logger, m *state.Map, self state.Member) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, n := range r.nodes {
		if time.Now().Before(n.silentUntil) {
			continue
		}
		if n.began.IsZero() {
			delete(r.nodes, id)
			continue
		}
		if !n.announced {
			n.announced = true
			ours, _ := outOfSync(m, id, self)
			log.Info("began to resync a node", "node", id, "groups", n.groups+ours)
		}
		if n.running > 0 {
			continue
		}
		ours, all := outOfSync(m, id, self)
		what := "finished resyncing a node"
		if node := m.Node(id); node == nil || !node.Up {
			what = "stopped resyncing a node, because it is down"
		} else if ours > 0 {
			continue // they will be tried again, and their failures have warnings of their own
		}
		log.Info(what, "node", id, "groups", n.groups, "objects", n.objects, "bytes", n.bytes,
			"took", n.ended.Sub(n.began).Round(time.Millisecond), "failed_attempts", n.failures, "groups_left_in_cluster", all)
		*n = nodeResync{silentUntil: time.Now().Add(resyncLogRest)}
	}
}

// outOfSync counts the groups that a node should have and is not in sync with: those of one
// primary, and all.
func outOfSync(m *state.Map, id state.NodeID, primary state.Member) (ours, all int) {
	n := m.Node(id)
	if n == nil {
		return 0, 0
	}
	for _, sg := range m.Groups {
		if !slices.Contains(sg.Target, id) || isMember(sg.InSync, state.Member{Node: id, Inc: n.Inc}) {
			continue
		}
		all++
		if sg.Primary == primary {
			ours++
		}
	}
	return ours, all
}
