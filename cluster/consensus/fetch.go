package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// A node that has lost its log has forgotten whom it voted for and which entries it acknowledged.
// It regains the right to vote in three steps; docs/design/metadata.md has the safety argument.
//
//	silent ──▶ the others commit a marker without it ──▶ copying ──▶ it has applied the marker ──▶ done
//
//	silent    no raft connection is accepted or made
//	copying   only a leader that knows the marker to be committed may send entries; no votes
//
// Two nodes cannot commit anything without each other, so each has every committed entry. There the
// node goes on to copying as soon as its partner confirms that they are only two, and it lets the
// partner win elections.
const (
	// never is raft's heartbeat timeout meanwhile. A prefix of the log may name this node as the
	// only voter, and raft would then elect it without asking any other node.
	never = 10 * 365 * 24 * time.Hour

	fetchPause = 250 * time.Millisecond
	// After this long without a quorum the operator is told, and then again every fetchRemind.
	fetchPatience = 15 * time.Second
	fetchRemind   = 5 * time.Minute
)

var errFetching = errors.New("this node is fetching raft's log from the others")

// Peer is another node of the cluster.
type Peer struct {
	UUID, Addr string
	Level      int // the highest that its program can do
}

// fetching is the state of a node that fetches its log.
type fetching struct {
	mu     sync.Mutex
	why    error  // what was wrong with the log; nil: the node is not fetching
	marker uint64 // index of the marker; 0: it is not committed yet
	// In a cluster of two: the other node, and where its log ended when it last confirmed that.
	partner    string
	partnerEnd uint64
}

func (f *fetching) begin(why error) { f.set(func() { f.why = why }) }

func (f *fetching) set(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

func (f *fetching) silent() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.why != nil && f.marker == 0 && f.partner == ""
}

// Fetching reports whether this node has lost its log and does not have it back yet. Meanwhile it
// does not vote, and its map is incomplete.
func (c *Consensus) Fetching() bool { return c.FetchReason() != nil }

// FetchReason is what was wrong with the log while Fetching is true, and nil otherwise.
func (c *Consensus) FetchReason() error {
	c.fetch.mu.Lock()
	defer c.fetch.mu.Unlock()
	return c.fetch.why
}

// DiscardLog durably gives up the log, so that the next Open fetches it from the other nodes. Raft
// goes on with it until Close.
func (c *Consensus) DiscardLog() error {
	defer c.logs.lock()()
	c.logs.discarded = true
	return c.logs.medium.Discard()
}

// answersWhileFetching answers the requests that raft must not see yet.
func (c *Consensus) answersWhileFetching(rpc raft.RPC) bool {
	f := &c.fetch
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.why == nil {
		return false
	}
	partner := func(id []byte) bool { return f.partner != "" && string(id) == f.partner }
	switch r := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		if partner(r.ID) || f.marker != 0 && (r.LeaderCommitIndex >= f.marker || isHeartbeat(r)) {
			return false
		}
		rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: rpcHeader}, errFetching)
	case *raft.InstallSnapshotRequest: // a snapshot holds only what is committed already
		return false
	case *raft.RequestPreVoteRequest:
		rpc.Respond(&raft.RequestPreVoteResponse{RPCHeader: rpcHeader, Term: r.Term,
			Granted: partner(r.ID) && r.LastLogIndex == f.partnerEnd}, nil)
	case *raft.RequestVoteRequest:
		rpc.Respond(&raft.RequestVoteResponse{RPCHeader: rpcHeader, Term: r.Term,
			Granted: partner(r.ID) && r.LastLogIndex == f.partnerEnd}, nil)
	default:
		rpc.Respond(&raft.TimeoutNowResponse{RPCHeader: rpcHeader}, errFetching)
	}
	return true
}

// fetchLog runs until the node has its log back, or is closed.
func (c *Consensus) fetchLog() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		select {
		case <-c.closing:
			cancel()
		case <-ctx.Done():
		}
	}()
	// The marker is a command without an order. Every release commits it, and then refuses it.
	cmd := &state.Command{ID: NewID(), Time: time.Now(), Proposer: state.NewestLevel}
	began, remind := time.Now(), time.Now().Add(fetchPatience)
	attempt := 0
	for marker := uint64(0); marker == 0 || c.Map().Index < marker; {
		if wait.Sleep(ctx, fetchPause) != nil {
			return
		}
		others := c.cfg.Others()
		if attempt++; len(others) > 0 {
			p := others[attempt%len(others)]
			c.askPartner(ctx, p)
			if marker == 0 {
				marker = c.commitMarker(ctx, p, cmd)
			}
		}
		if marker == 0 && time.Now().After(remind) {
			remind = time.Now().Add(fetchRemind)
			c.log.Error("cannot fetch raft's log: the other nodes have no quorum without this one", "reachable", len(others),
				"next", health.ForNoLog)
		}
	}
	if err := c.finishFetching(); err != nil {
		c.cfg.Fatal(fmt.Errorf("save the fetched raft log: %w", err))
		return
	}
	c.log.Info("raft's log was fetched: this node votes again", "index", c.Map().Index,
		"took", time.Since(began).Round(time.Millisecond))
}

// commitMarker has p pass cmd on to the leader. It returns the index of cmd once committed, or 0.
func (c *Consensus) commitMarker(ctx context.Context, p Peer, cmd *state.Command) uint64 {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	res, err := c.proposeAt(ctx, p.Addr, 0, cmd)
	if err != nil || res.Code != state.Invalid {
		return 0
	}
	c.fetch.set(func() { c.fetch.marker = res.Index })
	return res.Index
}

// askPartner finds out whether raft's configuration consists of p and this node.
func (c *Consensus) askPartner(ctx context.Context, p Peer) {
	r, err := c.askReport(ctx, p, question{Indexes: []uint64{}})
	if err != nil || r.Fetching {
		return
	}
	pair := len(r.Servers) == 2 && slices.ContainsFunc(r.Servers, func(s Server) bool { return s.UUID == c.cfg.UUID }) &&
		slices.ContainsFunc(r.Servers, func(s Server) bool { return s.UUID == p.UUID && s.Voter })
	if pair {
		c.fetch.set(func() { c.fetch.partner, c.fetch.partnerEnd = p.UUID, r.LastIndex })
	}
}

func (c *Consensus) finishFetching() error {
	unlock := c.logs.lock()
	err := c.logs.medium.Complete()
	unlock()
	if err != nil {
		return err
	}
	c.fetch.begin(nil)
	return c.setTimeouts()
}
