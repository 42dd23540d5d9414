package consensus

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// quietTime is how long a leader keeps quiet if no other node that it asked was elected: time for
// some elections, of which the first may be split.
const quietTime = 10 * electionTimeout

// barrierMax is how long a new leader tries to have its first entry agreed, at first. Each further
// leadership that fails has twice the time, since followers may have much to catch up with.
const barrierMax = 8 * electionTimeout

// givingWay is a leader that has another node lead.
type givingWay struct {
	now    atomic.Bool
	quiet  atomic.Pointer[time.Time] // until then this node leaves raft to the others
	failed atomic.Int32              // leaderships in a row that never began
}

func (g *givingWay) beginQuiet(now time.Time) { g.quiet.Store(new(now.Add(quietTime))) }

func (g *givingWay) isQuiet(now time.Time) bool {
	until := g.quiet.Load()
	return until != nil && now.Before(*until)
}

// barrier waits until the first entry of this leadership is agreed. Where small messages get
// through and large ones don't, a node can be elected and stay leader, though nothing that it has
// to say arrives: then it gives way.
func (c *Consensus) barrier() error {
	most := c.Allow(barrierMax) << min(c.giving.failed.Load(), 6)
	late := time.AfterFunc(most, func() {
		if c.GiveWay() {
			c.giving.failed.Add(1)
			c.log.Warn("this node is the leader, but its messages do not reach the others; transferring leadership", "for", most,
				"next", "check this node's network and load")
		}
	})
	defer late.Stop()
	err := c.outcome(c.raft.Barrier(0))
	if err == nil {
		c.giving.failed.Store(0)
	}
	return err
}

// GiveWay has another node lead, if this one does and is not about to give way already. It says
// whether it does.
//
// This is not raft's transfer of the lead, which may hang for good (hashicorp/raft#696) where the
// others do not get what the leader sends, and refuses all changes meanwhile.
func (c *Consensus) GiveWay() bool {
	if c.raft.State() != raft.Leader || len(c.Voters()) < 2 || c.giving.now.Swap(true) {
		return false
	}
	go func() {
		defer c.giving.now.Store(false)
		for _, s := range c.Servers() {
			if s.Voter && s.UUID != c.cfg.UUID && c.succeeded(s) {
				return
			}
		}
		c.giving.beginQuiet(time.Now())
	}()
	return true
}

// GiveWayToOlder is GiveWay for the leader of an outdated cluster, which only older programs can
// serve. It does nothing if no voter runs one.
func (c *Consensus) GiveWayToOlder() {
	voters := c.Voters()
	older := slices.DeleteFunc(c.cfg.Others(), func(p Peer) bool { return p.Level >= state.NewestLevel || !slices.Contains(voters, p.UUID) })
	if len(older) == 0 || c.giving.now.Swap(true) {
		return
	}
	go func() {
		defer c.giving.now.Store(false)
		for _, p := range older {
			if c.succeeded(Server{UUID: p.UUID, Addr: p.Addr}) {
				return
			}
		}
	}()
}

// succeeded has a voter stand for election, and says whether another node leads soon after.
func (c *Consensus) succeeded(s Server) bool {
	late := time.After(c.Allow(electionTimeout))
	go c.stand(s.UUID, s.Addr)
	for {
		uuid, changed := c.Leader()
		if uuid != "" && uuid != c.cfg.UUID {
			return true
		}
		select {
		case <-changed:
		case <-late:
			return false
		case <-c.closing:
			return true
		}
	}
}

// stand has a node stand for election now. The node gets the message that raft sends for a transfer
// of the lead.
func (c *Consensus) stand(uuid, addr string) {
	args := raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(c.cfg.UUID)}}
	var resp raft.TimeoutNowResponse
	err := c.trans.TimeoutNow(raft.ServerID(uuid), serverAddress(uuid, addr), &args, &resp)
	if err != nil {
		c.log.Debug("ask a node to start an election", "node", uuid, "err", err)
	}
}
