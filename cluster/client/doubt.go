package client

import "github.com/sheepdog-go/sheepdog/cluster/wire"

// A broken line between two rooms ends the connections to many nodes, without any sign. So when one
// node falls silent, the client pings all others. It then finds the dead connections together
// instead of one after the other, and relays through none of them (R18).

// doubt pings the node, unless it already owes the answer to such a ping.
func (p *peer) doubt(now int64, b *wire.Batch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.state == peerReady && p.doubted.CompareAndSwap(0, now) {
		p.conn.Send(&wire.Header{Kind: wire.KindPing, ID: pingID}, nil, nil, nil)
		b.Flush(p.conn)
	}
}

// ignoresPing reports whether the node has said nothing since doubt, for so many ticks.
func (p *peer) ignoresPing(now, silence int64) bool {
	since := p.doubted.Load()
	return since != 0 && now-since >= silence
}
