package consensus

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
)

// repeatPeriod is how often a follower is told again what is committed, during a lull.
const repeatPeriod = 2 * time.Second

// lull slows a leader down that has nothing to say. Raft sends each follower some 40 messages a
// second, and its periods cannot follow the work. But it waits for each answer before it sends
// the next message of that kind. So the transport holds a message without news until the node
// wakes anyway (package beat). To raft that is a slow network.
type lull struct {
	woken atomic.Int64 // the last beat at which a message went on, as UnixNano

	mu    sync.Mutex
	news  time.Time     // when there was some last
	ended chan struct{} // closed by the next news; nil: no message has waited since the last
}

// end lets all messages go, for beat.Linger.
func (l *lull) end() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.news = time.Now()
	if l.ended != nil {
		close(l.ended)
		l.ended = nil
	}
}

// hold waits for the next multiple of period, unless there is news. Of those that wait for the
// same beat, one is told that it is the first.
func (l *lull) hold(period time.Duration, closing <-chan struct{}) (first bool) {
	l.mu.Lock()
	if time.Since(l.news) < beat.Linger {
		l.mu.Unlock()
		return false
	}
	if l.ended == nil {
		l.ended = make(chan struct{})
	}
	ended := l.ended
	l.mu.Unlock()
	select {
	case now := <-beat.After(period):
		n := now.Round(beat.Base).UnixNano()
		return l.woken.Swap(n) != n
	case <-ended:
	case <-closing:
	}
	return false
}

// send sends a message when its time has come. A failure counts as news: the follower may have
// restarted, and has to learn what is committed.
func (t *transport) send(id raft.ServerID, a raft.ServerAddress, r *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	lull := &t.c.store.lull
	news := len(r.Entries) > 0 || r.LeaderCommitIndex != r.PrevLogEntry
	period := repeatPeriod
	if isHeartbeat(r) {
		period = beat.Base
	}
	if !news && t.c.store.late() == 0 && lull.hold(period, t.c.closing) {
		// This has raft hand over its next heartbeats now. Otherwise a timer for each follower
		// would wake the node, only for the heartbeat to wait here.
		t.c.raft.VerifyLeader()
	}
	err := t.c.appendEntries(id, a, r, resp)
	if news || err != nil || !resp.Success {
		lull.end()
	}
	return err
}
