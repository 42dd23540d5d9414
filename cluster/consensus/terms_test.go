//lint:file-ignore SA1019 the fields Leader and Candidate carry the credentials.

package consensus

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/consensus/medium"
	"github.com/sheepdog-go/sheepdog/cluster/consensus/memlog"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func headerOf(c *Consensus) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(c.cfg.UUID),
		Addr: []byte(serverAddress(c.cfg.UUID, c.cfg.Addr))}
}

// askVote sends the request of a candidate whose log is complete.
func (x *trio) askVote(from, to *Consensus, term uint64) (granted bool) {
	r := raft.RequestVoteRequest{RPCHeader: headerOf(from), Term: term, LeadershipTransfer: true,
		LastLogIndex: to.raft.LastIndex(), LastLogTerm: term - 1, Candidate: from.credentials(state.LineageMax)}
	var resp raft.RequestVoteResponse
	if err := from.trans.RequestVote(raft.ServerID(to.cfg.UUID), serverAddress(to.cfg.UUID, to.cfg.Addr), &r, &resp); err != nil {
		x.t.Error(err)
	}
	return resp.Granted
}

func (x *trio) heartbeat(from, to *Consensus, term uint64) (accepted bool) {
	r := raft.AppendEntriesRequest{RPCHeader: headerOf(from), Term: term, Leader: from.credentials(state.LineageMax)}
	var resp raft.AppendEntriesResponse
	if err := from.trans.AppendEntries(raft.ServerID(to.cfg.UUID), serverAddress(to.cfg.UUID, to.cfg.Addr), &r, &resp); err != nil {
		x.t.Error(err)
	}
	return resp.Success
}

// A voter has missed an election. The winner's heartbeat arrives while the voter saves the term of
// the next election.
func TestHeartbeatDoesNotSetTheTermBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTrio(t)
		defer x.close()
		time.Sleep(time.Second)
		voter := x.cons[2]
		missed, next := voter.Term()+1, voter.Term()+2
		x.mem[2].Slow(func() time.Duration { return 20 * time.Millisecond })
		var wg sync.WaitGroup
		wg.Go(func() { x.askVote(x.cons[0], voter, next) })
		x.until(time.Second, "the voter saves a term", func() bool { return voter.store.late() > 0 })
		if x.heartbeat(x.cons[1], voter, missed) {
			t.Error("the voter follows the leader of an earlier term")
		}
		wg.Wait()
		if saved := voter.logs.now.Load().Number(medium.TermKey); saved != next || voter.Term() != next {
			t.Errorf("the voter is in term %d and has saved %d, want %d", voter.Term(), saved, next)
		}
	})
}

// The shortcut may lose the processor after it has compared the terms, and save its own later.
func TestNoTermIsSavedDuringAHeartbeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		terms := newTermStore(&timedStore{stable: raft.NewInmemStore(), now: time.Now})
		ok(t, terms.SetUint64(currentTerm, 1))
		ran := terms.during(1, func() {
			go terms.SetUint64(currentTerm, 2)
			synctest.Wait()
			ok(t, terms.SetUint64(currentTerm, 1))
		})
		synctest.Wait()
		if !ran || !terms.isSaved(2) {
			t.Errorf("the heartbeat ran: %v; the newer term is saved: %v", ran, terms.isSaved(2))
		}
	})
}

// The shortcut exists for this case: a follower whose drive is slow still hears its leader.
func TestHeartbeatIsAnsweredDuringAWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTrio(t)
		defer x.close()
		time.Sleep(time.Second)
		leader, follower := x.cons[0], x.cons[2]
		defer x.mem[2].Hang()()
		ok(t, leader.raft.Barrier(0).Error())
		x.until(time.Second, "the follower writes", func() bool { return follower.store.late() > 0 })
		if !x.heartbeat(leader, follower, leader.Term()) {
			t.Error("the heartbeat is refused")
		}
	})
}

func TestCrashLeavesNoVoteThatWasNotGiven(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTrio(t)
		defer x.close()
		time.Sleep(time.Second)
		voter := x.cons[2]
		first := voter.Term() + 1
		given := map[uint64]string{}
		var images []*memlog.Memory // what a crash before each write would leave
		x.mem[2].Slow(func() time.Duration { images = append(images, x.mem[2].Clone()); return 0 })
		for i, candidate := range x.cons[:2] {
			term := first + uint64(i)
			given[term] = string(headerOf(candidate).Addr)
			if !x.askVote(candidate, voter, term) {
				t.Fatalf("no vote in term %d", term)
			}
		}
		x.mem[2].Slow(nil)
		votes := map[uint64]bool{}
		for i, image := range append(images, x.mem[2]) {
			saved := must(inspect(image))
			term, candidate := saved.Number(medium.VoteTermKey), string(saved.Values[medium.CandidateKey])
			if term < saved.Number(medium.TermKey) {
				continue // raft refuses requests of that term
			}
			votes[term] = true
			if candidate != given[term] {
				t.Errorf("after %d writes, the vote of term %d is for %q, want %q", i, term, candidate, given[term])
			}
		}
		if len(votes) != len(given) {
			t.Errorf("only the votes of the terms %v were saved", votes)
		}
	})
}
