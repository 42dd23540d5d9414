package consensus

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// Two distant voters need each other's vote, and begin their pre-votes at any distance in time. One
// must pass. The other may pass only after the time that a request for its vote takes to arrive.
func TestOnlyOneOfTwoRivalsPassesThePreVote(t *testing.T) {
	const far = 30 * time.Millisecond
	for _, connected := range []bool{false, true} {
		for lead := -10 * far; lead <= 10*far; lead += far * 2 / 3 {
			synctest.Test(t, func(t *testing.T) {
				x := newBlankTrio(t)
				defer x.close()
				x.net.Latency(func(string, string) time.Duration { return far })
				preVote := func(i int) bool {
					from, to := x.cons[i], x.cons[1-i].cfg
					var resp raft.RequestPreVoteResponse
					err := (&transport{NetworkTransport: from.trans, c: from}).RequestPreVote(raft.ServerID(to.UUID),
						serverAddress(to.UUID, to.Addr), &raft.RequestPreVoteRequest{RPCHeader: headerOf(from), Term: 1}, &resp)
					return err == nil && resp.Granted
				}
				if connected { // in one direction, so that the other takes longer
					preVote(1)
					time.Sleep(electionTimeout)
				}
				var passed [2]time.Time
				var wg sync.WaitGroup
				for i, wait := range []time.Duration{-lead, lead} {
					wg.Go(func() {
						time.Sleep(wait)
						if preVote(i) {
							passed[i] = time.Now()
						}
					})
				}
				wg.Wait()
				if apart := passed[0].Sub(passed[1]).Abs(); apart < far {
					t.Errorf("connected %v, one leads by %v: they pass at %v", connected, lead, passed)
				}
			})
		}
	}
}

// A firewall drops this node's requests to its rival, whose own requests arrive.
func TestRivalThatCannotBeReachedIsSupported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		request := func(id string) *raft.RequestPreVoteRequest {
			return &raft.RequestPreVoteRequest{RPCHeader: raft.RPCHeader{ID: []byte(id)}, Term: 1}
		}
		rs := rivals{asking: map[raft.ServerID]openRequest{}}
		rs.ask("b", request("a"))
		if rs.support(request("b"), time.Second) {
			t.Error("the higher UUID wins a tie")
		}
		time.Sleep(time.Second)
		rs.ask("b", request("a"))
		if !rs.support(request("b"), time.Second) {
			t.Error("the rival is refused although it cannot be reached")
		}
	})
}
