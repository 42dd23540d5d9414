package consensus

import (
	"math"
	"sync"

	"github.com/hashicorp/raft"
)

// contradicts reports whether the log has another entry where the snapshot ends.
func (s *store) contradicts(r *raft.InstallSnapshotRequest) bool {
	var e raft.Log
	return s.GetLog(r.LastLogIndex, &e) == nil && e.Term != r.LastLogTerm
}

// agreesWith reports whether the log has the entry with which the snapshot ends.
func (s *store) agreesWith(r *raft.InstallSnapshotRequest) bool {
	var e raft.Log
	return s.GetLog(r.LastLogIndex, &e) == nil && e.Term == r.LastLogTerm
}

// installOverLog has raft install a snapshot, and then discards the log that contradicts it. Its
// entries are in the snapshot, or were never committed.
//
// Raft keeps such a log. It then refuses the entries that follow the snapshot, and gets the same
// snapshot for ever (hashicorp/raft#697). The caller hands raft no other request meanwhile.
func (t *transport) installOverLog(rpc raft.RPC, r *raft.InstallSnapshotRequest) {
	answers := make(chan raft.RPCResponse, 1)
	t.pass(raft.RPC{Command: r, Reader: rpc.Reader, RespChan: answers})
	select {
	case a := <-answers:
		// The request before this one may have replaced the entry since.
		resp, _ := a.Response.(*raft.InstallSnapshotResponse)
		if resp != nil && resp.Success && !t.c.logs.agreesWith(r) {
			a.Error = t.c.store.DeleteRange(0, math.MaxUint64)
			forgetLastEntry(t.c.raft)
		}
		rpc.Respond(a.Response, a.Error)
	case <-t.c.closing:
	}
}

// forgetLastEntry leaves raft as after a start with an empty log: it ends with its snapshot.
func forgetLastEntry(r *raft.Raft) {
	lock := private[sync.Mutex](r, "lastLock")
	lock.Lock()
	defer lock.Unlock()
	*private[uint64](r, "lastLogIndex"), *private[uint64](r, "lastLogTerm") = 0, 0
}
