//lint:file-ignore SA1019 raft left RequestVoteRequest.Candidate behind, so it is free to carry the level.

package consensus

import (
	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// A node whose program does not know the cluster's level skips what was agreed since the level was
// raised. It may hold raft's log and vote, but as a leader it would decide by an old map. So a
// candidate says its level (credentials.go), and a voter does not vote for one that is below the
// cluster's.

// Consumer is where raft takes its peers' requests from.
func (t *transport) Consumer() <-chan raft.RPC { return t.rpcs }

// RequestVote asks for a vote.
func (t *transport) RequestVote(id raft.ServerID, a raft.ServerAddress, r *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) (err error) {
	own := *r
	own.Candidate = t.c.credentials(state.LineageMax)
	t.c.canvass(r.Term, func() bool {
		err = t.NetworkTransport.RequestVote(id, a, &own, resp)
		return err == nil
	})
	return err
}

// level is the cluster's, as far as this node has ever seen.
func (t *transport) level() int { return max(t.c.Map().Level(), t.c.cfg.Level()) }

// judge hands requests to raft, and refuses candidates that do not know the cluster's level.
func (t *transport) judge() {
	defer t.c.wg.Done()
	for {
		select {
		case rpc := <-t.NetworkTransport.Consumer():
			if t.c.refusesForeign(rpc) || t.c.refusesDamaged(rpc) || t.c.answersWhileFetching(rpc) || t.c.answersTrial(rpc) || t.c.refusesRival(rpc) {
				continue
			}
			if r, ok := rpc.Command.(*raft.RequestVoteRequest); ok && t.level() > parseCredentials(r.Candidate).level {
				t.c.log.Warn("refusing a vote to a node whose program is too old for the cluster's level", "node", string(r.ID), "level", t.level(),
					"next", "upgrade that node")
				rpc.Respond(&raft.RequestVoteResponse{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: r.Term}, nil)
				continue
			}
			if r, ok := rpc.Command.(*raft.InstallSnapshotRequest); ok && t.c.logs.contradicts(r) {
				t.installOverLog(rpc, r)
				continue
			}
			t.pass(rpc)
		case <-t.c.closing:
			return
		}
	}
}
