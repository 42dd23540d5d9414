package client

import (
	"fmt"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// R30: a client has several connections to a node, its lanes. On each it greets under another name,
// so that a primary of any release takes them for different clients. R15 then holds for each lane.
// That is enough, since every copy of a change takes the same lane, and the next change of a block
// is sent only after the answer.

// lane is the one that a call takes, each time it is sent or relayed. A transfer keeps the index of
// its group.
func (p *call) lane() int {
	bulk := false
	switch p.req.Kind {
	case wire.KindRead, wire.KindWrite:
		bulk = p.req.IO.Len >= wire.BulkBytes
	case wire.KindFlush:
		bulk = p.job.(*groupFlush).bulk
	}
	return p.s.c.lanes.Of(p.group().Index(), bulk)
}

// peer is one lane to a node. It is dialed at its first use.
func (c *Client) peer(id state.NodeID, lane int) *peer {
	v, ok := c.peers.Load(id)
	if !ok {
		lanes := make([]*peer, c.lanes.Count())
		for i := range lanes {
			lanes[i] = &peer{c: c, node: id, lane: i, name: fmt.Sprintf("%s#%d", c.cfg.ID, i)}
		}
		lanes[0].name = c.cfg.ID
		v, _ = c.peers.LoadOrStore(id, lanes)
	}
	return v.([]*peer)[lane]
}

// eachPeer calls f for every lane to every node.
func (c *Client) eachPeer(f func(*peer)) {
	c.peers.Range(func(_, v any) bool {
		for _, p := range v.([]*peer) {
			f(p)
		}
		return true
	})
}
