package node

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/consensus"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// campaignStagger is the time between voters that stand for election when the leader is gone, so
// that they do not split the vote.
const campaignStagger = 150 * time.Millisecond

// sayExited has the leader end an incarnation, and returns once the map says so.
func (n *Node) sayExited(ctx context.Context, b state.Member, passedOn bool) error {
	last := error(consensus.ErrNoLeader)
	for {
		uuid, changed := n.cons.Leader()
		switch {
		case n.cons.Leading() != 0:
			return n.leader.Exited(ctx, n.cons, b)
		case passedOn:
			return consensus.ErrNoLeader
		case uuid != "" && n.isNode(uuid, b) && !n.hasSuccessor(ctx, uuid, b):
			n.campaign(ctx, uuid)
		case uuid != "" && uuid != n.UUID():
			e := wire.Exited{Node: uint32(b.Node), Inc: b.Inc}
			ctx, cancel := context.WithCancel(ctx)
			go func() { // a leader that is replaced will not answer
				select {
				case <-changed:
					cancel()
				case <-ctx.Done():
				}
			}()
			h, meta, err := n.port.peers.Do(ctx, n.cons.Addr(uuid), wire.Header{Kind: wire.KindExited, Flags: wire.FlagPassedOn}, e.Append(nil))
			cancel()
			if err == nil && h.Status == wire.StatusOK {
				return nil
			}
			if last = err; err == nil {
				last = fmt.Errorf("leader: %s: %s", h.Status, meta)
			}
		}
		select {
		case <-changed:
		case <-time.After(retryPause):
		case <-ctx.Done():
			return last
		}
	}
}

const retryPause = 20 * time.Millisecond

// isNode says whether b is an incarnation of the node with that uuid, and the newest.
func (n *Node) isNode(uuid string, b state.Member) bool {
	x := n.Map().NodeByUUID(uuid)
	return x != nil && x.ID == b.Node && x.Inc == b.Inc && b.Node != n.Self().Node
}

// hasSuccessor says whether a new process of the node may run where b did, which led. It may lead
// already, under the same uuid, long before it is registered. If it does not answer soon it may be
// busy, because all nodes have just started. If there is none, the connection is refused at once.
func (n *Node) hasSuccessor(ctx context.Context, uuid string, b state.Member) bool {
	ctx, cancel := context.WithTimeout(ctx, campaignStagger)
	defer cancel()
	var w wire.Who
	h, meta, err := n.port.peers.Do(ctx, n.cons.Addr(uuid), wire.Header{Kind: wire.KindWho}, nil)
	if err != nil {
		return ctx.Err() != nil
	}
	return h.Status == wire.StatusOK && w.Parse(meta) == nil && w.UUID == uuid && w.Inc != b.Inc
}

// campaign has this voter stand for election because the leader is gone. The voters do so one after
// the other, until one is elected.
func (n *Node) campaign(ctx context.Context, gone string) {
	voters := n.cons.Voters()
	slices.Sort(voters)
	rank := 0
	for _, v := range voters {
		if v == n.UUID() {
			break
		}
		if v != gone {
			rank++
		}
	}
	if !slices.Contains(voters, n.UUID()) {
		return
	}
	_, changed := n.cons.Leader()
	select {
	case <-time.After(time.Duration(rank) * campaignStagger):
		if uuid, _ := n.cons.Leader(); uuid == gone || uuid == "" {
			n.log.Info("the leader has exited; starting an election")
			n.cons.Campaign()
		}
	case <-changed:
	case <-ctx.Done():
	}
}
