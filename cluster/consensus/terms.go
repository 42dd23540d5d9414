package consensus

import (
	"runtime"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/consensus/medium"
)

// termStore is the stable store that raft sees. It keeps raft's term from going back, and a crash
// from leaving a vote that was never given.
type termStore struct {
	*timedStore
	running atomic.Bool // raft has its own goroutine
	// steady is held while another term is saved, and while a heartbeat relies on the saved one.
	steady mutex
	// voteTerm is the term of the vote that raft is saving. Only raft's main goroutine uses it.
	voteTerm uint64
}

func newTermStore(s *timedStore) *termStore { return &termStore{timedStore: s, steady: newMutex()} }

func (t *termStore) isSaved(term uint64) bool {
	saved, _ := t.GetUint64(currentTerm) // 0 if none was ever saved
	return saved == term
}

// SetUint64 saves raft's term, or notes the term of a vote for Set.
//
// Raft panics if it cannot save its term. The node is ending then with a clear error, so raft's
// goroutine waits for that, and ends too.
func (t *termStore) SetUint64(k []byte, v uint64) error {
	if string(k) == medium.VoteTermKey {
		t.voteTerm = v
		return nil
	}
	if !t.isSaved(v) {
		t.steady <- struct{}{}
		defer t.steady.unlock()
	}
	err := t.timedStore.SetUint64(k, v)
	if err != nil && t.running.Load() {
		<-t.room.closing
		runtime.Goexit()
	}
	return err
}

// Set saves the candidate of a vote, and then its term.
//
// Raft's own order is the reverse (hashicorp/raft#661). A crash in between would leave a vote for
// the previous candidate in the new term, which raft would confirm without comparing the logs. In
// this order the crash leaves a vote in a past term, whose requests raft refuses.
func (t *termStore) Set(k, candidate []byte) error {
	if err := t.timedStore.Set(k, candidate); err != nil {
		return err
	}
	return t.timedStore.SetUint64([]byte(medium.VoteTermKey), t.voteTerm)
}

// during runs f if term is the saved one, and lets no other be saved until f returns. It reports
// whether f ran, and never waits for the drive.
func (t *termStore) during(term uint64, f func()) bool {
	select {
	case t.steady <- struct{}{}:
		defer t.steady.unlock()
	default:
		return false
	}
	if !t.isSaved(term) {
		return false
	}
	f()
	return true
}

// SetHeartbeatHandler guards raft's shortcut, which answers heartbeats while its main goroutine
// writes. The shortcut also saves the heartbeat's term, and could thus overwrite a newer one
// (hashicorp/raft#695). So it gets only heartbeats of the saved term.
func (t *transport) SetHeartbeatHandler(shortcut func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(func(rpc raft.RPC) {
		if t.c.refusesForeign(rpc) {
			return
		}
		term := rpc.Command.(*raft.AppendEntriesRequest).Term
		if !t.terms.during(term, func() { shortcut(rpc) }) {
			t.pass(rpc)
		}
	})
}
