package consensus

import (
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// reachPeriod is how often a peer that does not answer is tried.
const reachPeriod = 100 * time.Millisecond

// transport is raft's network transport, which waits for a peer that is away instead of failing.
//
// After each failure raft waits longer before it replicates to a peer again, up to ten seconds, and
// it does not notice that the peer is back. A node that restarts would wait that long for what was
// agreed meanwhile. So an AppendEntries that failed returns only when the peer can be reached
// again, or when the leadership or the peer's membership has ended. Heartbeats fail at once,
// because raft judges by them who is there.
//
// It also keeps a program that does not know the cluster's level from leading (levels.go), and
// a node that lacks this one's history (lineage.go).
type transport struct {
	*raft.NetworkTransport
	c     *Consensus
	terms *termStore
	rpcs  chan raft.RPC
}

// pass hands a request to raft's main goroutine, unless the node is closing.
func (t *transport) pass(rpc raft.RPC) {
	select {
	case t.rpcs <- rpc:
	case <-t.c.closing:
	}
}

// isHeartbeat tells raft's bare heartbeats from replication.
func isHeartbeat(r *raft.AppendEntriesRequest) bool {
	return len(r.Entries) == 0 && r.PrevLogEntry == 0 && r.LeaderCommitIndex == 0
}

func (t *transport) AppendEntries(id raft.ServerID, a raft.ServerAddress, r *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	err := t.send(id, a, r, resp)
	if err == nil || isHeartbeat(r) || !t.reach(id, a, r.Term) {
		return err
	}
	return t.send(id, a, r, resp)
}

func (t *transport) InstallSnapshot(id raft.ServerID, a raft.ServerAddress, r *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	if !t.reach(id, a, r.Term) {
		return fmt.Errorf("send snapshot to %s: unreachable while this node was the leader", a)
	}
	own := *r
	own.Leader = t.c.credentials(state.LineageMax)
	return t.NetworkTransport.InstallSnapshot(id, a, &own, resp, data)
}

// reach waits until the peer answers a connection's hello; false: no longer of use.
func (t *transport) reach(id raft.ServerID, a raft.ServerAddress, term uint64) bool {
	c := t.c
	for {
		to := a
		if addr, err := c.ServerAddr(id); err == nil {
			to = addr
		}
		conn, err := c.stream.Dial(to, rpcTimeout)
		if err == nil {
			conn.Close()
			return true
		}
		select {
		case <-time.After(reachPeriod):
		case <-c.closing:
			return false
		}
		if c.raft.State() != raft.Leader || c.raft.CurrentTerm() != term ||
			!slices.ContainsFunc(c.Servers(), func(s Server) bool { return s.UUID == string(id) }) {
			return false
		}
	}
}
