package client

import (
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// R18: a primary that this client can't reach for a while may be reached by other nodes. Requests
// for it travel through one of them then, wrapped in KindRelay, on the connection that leads to
// that node anyway. They carry an epoch of their own, which the primary takes like a new
// connection's (R15): what came before under older ones, directly or relayed, is not numbered any
// more.

// unreachable says that requests should take another way. mu is held.
func (p *peer) unreachable(m *state.Map) bool {
	after := p.c.cfg.RelayAfter
	if n := m.Node(p.node); n != nil && (len(n.PeerAddrs) > 0 || n.Zone != "") {
		after = min(after, relayEarly)
		if p.outage.silent {
			after = min(after, relayAfterSilence)
		}
	}
	return p.outage.since != 0 && p.c.now.Load()-p.outage.since >= ticks(after)
}

// A node with a peer address, or in another room, keeps its lease when its clients are cut off from
// it. So waiting for a new primary is in vain.
const (
	relayEarly = time.Second
	// relayAfterSilence applies after SilenceMax, and leaves time for one dial.
	relayAfterSilence = 300 * time.Millisecond
)

// relayEpoch is what a relayed request goes under. mu is held.
func (p *peer) relayEpoch(pc *call) uint64 {
	if p.outage.relayed == 0 {
		p.outage.relayed = p.c.epochs.Add(1)
		p.c.Stats.Relays.Add(1)
		if p.c.refusal() == nil { // otherwise the network is not to blame
			p.c.log.Warn("a primary is unreachable; relaying through other nodes", "node", p.c.Map().NodeName(p.node), "group", pc.req.Group,
				"next", "check the network to that node")
		}
	}
	return p.outage.relayed
}

// needsNewEpoch reports whether a refused call must not be relayed under its epoch again. A new
// epoch ends all other relayed requests at that primary too, so it is taken only where R15 needs
// it, or the primary knows a newer one (R41). A late copy of a read or a flush does no harm.
func (p *call) needsNewEpoch() bool {
	r := &p.req
	// A relay that gives up says "behind". Unlike a group, it names no map.
	mayStillArrive := r.Status != wire.StatusBusy && r.Done.Index == 0
	return p.epoch != 0 && (r.Status == wire.StatusOldConn || p.changes() && mayStillArrive)
}

// renewRelay gives relayed requests a new epoch after a refusal under the old one: whoever passed
// it on may have given up while the request still waits at the primary, where it must not be
// numbered beside its successor.
func (p *peer) renewRelay(old uint64) {
	p.mu.Lock()
	if p.outage.relayed == old {
		p.outage.relayed = p.c.epochs.Add(1)
	}
	p.mu.Unlock()
}

// relay sends a call through another node whose connection is ready; false: there is none, but one
// is being made.
func (c *Client) relay(pc *call, m *state.Map, b *wire.Batch) bool {
	var idle *peer
	for _, n := range m.Nodes {
		if n.ID == pc.node || !n.Up || n.ID == c.cfg.LocalNode {
			continue
		}
		p := c.peer(n.ID, pc.lane())
		p.mu.Lock()
		if p.state == peerReady && p.doubted.Load() == 0 {
			conn := p.conn
			p.putRelayed(pc)
			p.mu.Unlock()
			b.Flush(conn)
			return true
		}
		if p.state == peerIdle && idle == nil {
			idle = p
			p.wanted = c.now.Load()
			p.dial(m)
		}
		p.mu.Unlock()
	}
	return false
}

// putRelayed queues a wrapped request. mu is held.
func (p *peer) putRelayed(pc *call) {
	r := &pc.req
	pc.sent = p.c.now.Load()
	wrap := wire.Relay{Kind: r.Kind, Client: p.name, Epoch: pc.epoch, Meta: r.IO.Append(nil)}
	p.meta = wrap.Append(p.meta[:0])
	h := wire.Header{Kind: wire.KindRelay, Flags: r.Flags, ID: p.sent.Add(pc), Group: r.Group, Term: r.Term, To: pc.inc}
	p.conn.Send(&h, p.meta, r.Data, r.Owner)
}
