//lint:file-ignore SA1019 raft no longer reads the field Leader, so it carries the credentials.

package consensus

import (
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// A leader whose log is late gives up the lead only if the others would do better (R36). It cannot
// tell from their work, since they get an entry only after it has written that itself. So it asks
// each voter for a trial: a write that changes nothing.
//
// The request is an AppendEntries of term 0, which raft never sends. An older program refuses it at
// once, and so counts as quick.

const (
	// trialAfter leaves the voters time to answer before leaderLateMax.
	trialAfter = leaderLateMax / 2
	// A voter is quicker if the leader's write has taken so many times as long as its trial.
	quickerTimes = 5
)

var errSlowToo = errors.New("this node's log is slow too")

// trial has the results for one write of the leader.
type trial struct {
	call   int64 // its timedStore.began
	quorum int

	mu   sync.Mutex
	took []time.Duration
}

// beginTrial asks the other voters until they answer, or the write has ended.
func (c *Consensus) beginTrial(call int64) *trial {
	t := &trial{call: call, quorum: len(c.Voters())/2 + 1}
	for _, s := range c.Servers() {
		if !s.Voter || s.UUID == c.cfg.UUID {
			continue
		}
		c.wg.Go(func() {
			for c.store.began.Load() == call && !t.ask(c, s) {
				select {
				case <-time.After(watchPeriod):
				case <-c.closing:
					return
				}
			}
		})
	}
	return t
}

func (t *trial) ask(c *Consensus, s Server) (answered bool) {
	r := raft.AppendEntriesRequest{RPCHeader: rpcHeader, Leader: c.credentials(state.LineageMax)}
	r.ID = []byte(c.cfg.UUID)
	began := time.Now()
	if c.trans.AppendEntries(raft.ServerID(s.UUID), serverAddress(s.UUID, s.Addr), &r, new(raft.AppendEntriesResponse)) != nil {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.took = append(t.took, time.Since(began))
	return true
}

// outpaces reports whether a majority of the voters is quicker than a write that is so late.
func (t *trial) outpaces(late time.Duration) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	quicker := 0
	for _, d := range t.took {
		if quickerTimes*d <= late {
			quicker++
		}
	}
	return quicker >= t.quorum
}

// answersTrial makes the write, if the request asks for one. It adds no write to a log that is
// known to be slow.
func (c *Consensus) answersTrial(rpc raft.RPC) bool {
	if r, ok := rpc.Command.(*raft.AppendEntriesRequest); !ok || r.Term != 0 {
		return false
	}
	if quickerTimes*c.store.pace.now() > leaderLateMax || c.onTrial.Swap(true) {
		rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: rpcHeader}, errSlowToo)
		return true
	}
	c.wg.Go(func() {
		defer c.onTrial.Store(false)
		var err error
		if failed := c.store.do(trying, func() error {
			if err = c.logs.reseal(); noRoom(err) { // nothing needs this write, so it does not wait
				return nil
			}
			return err
		}); failed != nil {
			err = failed
		}
		rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: rpcHeader}, err)
	})
	return true
}
