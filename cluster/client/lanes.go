package client

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// R30: a client has several connections to a node, its lanes. On each it greets under another name,
// so that a primary of any release takes them for different clients. R15 then holds for each lane.
// That is enough, since every copy of a change takes the same lane, and the next change of a block
// is sent only after the answer.

// A host runs one program for each of its disks, and most of them do little. So a program uses one
// pair of lanes, and further ones only while it is busy. A node's own client always counts as busy.
// Small requests take a further lane only if a reader is saturated, too.
const (
	// busyLoad is the number of requests a second from which on a client is busy. Each loadBytes
	// of data count as one more. One host cannot keep many disks that busy.
	busyLoad  = 5000
	loadBytes = 16 << 10
	// busyFor is how long a client then counts as busy.
	busyFor = 10 * time.Second
)

// busyness measures whether a client is busy.
type busyness struct {
	count     atomic.Int64
	busyUntil atomic.Int64 // tick
	since     int64        // tick from which on count has counted; the tender's
}

func (l *busyness) measure(now int64) {
	if passed := now - l.since; passed >= ticks(time.Second) {
		if l.count.Swap(0)*ticks(time.Second) >= busyLoad*passed {
			l.busyUntil.Store(now + ticks(busyFor))
		}
		l.since = now
	}
}

// lane is the one that a call takes, each time it is sent or relayed. It is chosen when the call is
// first sent.
func (p *call) lane() int {
	if p.onLane == 0 {
		p.onLane = int8(p.chooseLane() + 1)
	}
	return int(p.onLane - 1)
}

// chooseLane takes a further lane only once it is connected, so no request waits for a connection
// that a node refuses.
func (p *call) chooseLane() int {
	c, bulk := p.s.c, false
	switch p.req.Kind {
	case wire.KindRead, wire.KindWrite:
		bulk = p.req.IO.Len >= wire.BulkBytes
	case wire.KindFlush:
		f, ok := p.job.(*groupFlush)
		bulk = ok && f.bulk
	}
	first, own := c.lanes.Of(0, bulk), c.lanes.Of(p.group().Index(), bulk)
	if c.lanes > 1 && !bulk {
		own = c.spread.Lanes().Of(p.group().Index(), false)
	}
	if c.lanes == 1 || c.cfg.Local != nil {
		return own
	}
	weight := int64(1)
	if p.req.Kind == wire.KindRead || p.req.Kind == wire.KindWrite {
		weight += int64(p.req.IO.Len / loadBytes)
	}
	c.load.count.Add(weight)
	if own != first && c.now.Load() < c.load.busyUntil.Load() && c.peer(p.node, own).connected() {
		return own
	}
	return first
}

// saturated takes the report that a reader of this lane has little time left.
func (p *peer) saturated() {
	if p.lane < int(p.c.lanes) {
		p.c.spread.Widen(p.c.lanes)
	}
}

// connected reports whether the lane takes requests, and has it dialed otherwise.
func (p *peer) connected() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.state == peerReady {
		return true
	}
	if p.wanted = p.c.now.Load(); p.state == peerIdle && !p.over && p.wanted >= p.spareAt {
		p.dial(p.c.Map())
	}
	return false
}

// helloFlags marks a further lane as spare, unless a request is bound to it. mu is held.
func (p *peer) helloFlags() uint8 {
	if p.lane%int(p.c.lanes) == 0 || p.c.cfg.Local != nil || p.waiting.n > 0 {
		return 0
	}
	return wire.FlagSpare
}

// forgo gives up, for busyFor, a spare lane that the node has refused. The end of its connection is
// then no outage. mu is held.
func (p *peer) forgo() {
	p.set(peerIdle)
	p.conn, p.outage, p.spareAt = nil, outage{}, p.since+ticks(busyFor)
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
