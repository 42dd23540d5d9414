package consensus

import (
	"bytes"
	"cmp"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Raft lets two candidates pass the pre-vote with each other's support. Each then votes for itself.
// If the majority needs both, as after the loss of a room, the election fails, and the next one
// begins up to a second later. The farther apart the voters are, the more often that happens. Two
// rules let only one of them pass:
//
//   - A node that has just supported a rival gives it time to win before it asks for itself.
//   - Of two equal candidates that are asking each other, the one with the lower UUID refuses.
//
// A pre-vote changes no term, so neither rule is a matter of safety.

// rivals is what a node knows of the pre-votes that are under way.
type rivals struct {
	mu          sync.Mutex                                    // guards what follows
	asking      map[raft.ServerID]*raft.RequestPreVoteRequest // this node's unanswered requests
	supported   *raft.RequestPreVoteRequest                   // the last one that arrived while there was no leader
	supportedAt time.Time
}

// compareClaims orders candidates by their logs, and then by their terms.
func compareClaims(a, b *raft.RequestPreVoteRequest) int {
	return cmp.Or(cmp.Compare(a.LastLogTerm, b.LastLogTerm), cmp.Compare(a.LastLogIndex, b.LastLogIndex), cmp.Compare(a.Term, b.Term))
}

// headStart is how much of its turn the supported rival has left. One with a worse claim has none.
func (rs *rivals) headStart(own *raft.RequestPreVoteRequest, turn time.Duration) time.Duration {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.supported == nil || compareClaims(rs.supported, own) < 0 {
		return 0
	}
	return turn - time.Since(rs.supportedAt)
}

// ask notes a request to a peer until answered is called.
func (rs *rivals) ask(peer raft.ServerID, own *raft.RequestPreVoteRequest) (answered func()) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.asking[peer] = own
	return func() {
		rs.mu.Lock()
		defer rs.mu.Unlock()
		if rs.asking[peer] == own {
			delete(rs.asking, peer)
		}
	}
}

// support reports whether a rival's request may be granted, and notes it if so.
func (rs *rivals) support(r *raft.RequestPreVoteRequest) bool {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if own := rs.asking[raft.ServerID(r.ID)]; own != nil && compareClaims(own, r) == 0 && bytes.Compare(own.ID, r.ID) < 0 {
		return false
	}
	rs.supported, rs.supportedAt = r, time.Now()
	return true
}

// RequestPreVote asks whether a node would vote for this one.
func (t *transport) RequestPreVote(id raft.ServerID, a raft.ServerAddress, r *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) (err error) {
	// Half of the shortest election leaves the other half for this node's own.
	if d := t.c.rivals.headStart(r, t.c.Allow(electionTimeout)/2); d > 0 {
		select {
		case <-time.After(d):
		case <-t.c.closing:
			return raft.ErrRaftShutdown
		}
	}
	t.c.canvass(r.Term-1, func() bool {
		defer t.c.rivals.ask(id, r)()
		err = t.NetworkTransport.RequestPreVote(id, a, r, resp)
		return err == nil && (resp.Granted || resp.Term > r.Term)
	})
	return err
}

// refusesRival answers the pre-vote of a candidate that has to yield to this one.
func (c *Consensus) refusesRival(rpc raft.RPC) bool {
	r, ok := rpc.Command.(*raft.RequestPreVoteRequest)
	if !ok {
		return false
	}
	if leader, _ := c.raft.LeaderWithID(); leader != "" || c.rivals.support(r) {
		return false
	}
	rpc.Respond(&raft.RequestPreVoteResponse{RPCHeader: rpcHeader, Term: r.Term}, nil)
	return true
}
