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
	mu          sync.Mutex                    // guards what follows
	asking      map[raft.ServerID]openRequest // this node's unanswered requests
	supported   *raft.RequestPreVoteRequest   // the last one that arrived while there was no leader
	supportedAt time.Time
}

// openRequest is this node's last request to a peer.
type openRequest struct {
	*raft.RequestPreVoteRequest
	since time.Time // from when on the peer has owed an answer, also to earlier requests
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
	q, owes := rs.asking[peer]
	if !owes {
		q.since = time.Now()
	}
	rs.asking[peer] = openRequest{own, q.since}
	return func() {
		rs.mu.Lock()
		defer rs.mu.Unlock()
		if rs.asking[peer].RequestPreVoteRequest == own {
			delete(rs.asking, peer)
		}
	}
}

// support reports whether a rival's request may be granted, and notes it if so. A rival that has
// left our own request unanswered for a whole turn may be one that we cannot reach, so only it can
// win.
func (rs *rivals) support(r *raft.RequestPreVoteRequest, turn time.Duration) bool {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	own, asks := rs.asking[raft.ServerID(r.ID)]
	if asks && time.Since(own.since) < turn && compareClaims(own.RequestPreVoteRequest, r) == 0 && bytes.Compare(own.ID, r.ID) < 0 {
		return false
	}
	rs.supported, rs.supportedAt = r, time.Now()
	return true
}

// rivalsTurn is half of the shortest election, which leaves the other half for this node's own.
func (c *Consensus) rivalsTurn() time.Duration { return c.Allow(electionTimeout) / 2 }

// RequestPreVote asks whether a node would vote for this one.
func (t *transport) RequestPreVote(id raft.ServerID, a raft.ServerAddress, r *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) (err error) {
	if d := t.c.rivals.headStart(r, t.c.rivalsTurn()); d > 0 {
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
	if leader, _ := c.raft.LeaderWithID(); leader != "" || c.rivals.support(r, c.rivalsTurn()) {
		return false
	}
	rpc.Respond(&raft.RequestPreVoteResponse{RPCHeader: rpcHeader, Term: r.Term}, nil)
	return true
}
