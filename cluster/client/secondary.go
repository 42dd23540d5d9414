package client

import (
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// R26 over a connection. A read never waits for a secondary's connection, and only briefly for its
// answer: the primary can always answer instead.

const (
	// A read goes to the primary if its secondary has been silent for secondaryQuietMax, or has
	// answered only other requests for secondaryAnswerMax.
	secondaryQuietMax  = 200 * time.Millisecond
	secondaryAnswerMax = 500 * time.Millisecond

	// Then the secondary gets no reads for a time that doubles if it is late again soon.
	avoidMin = time.Second
	avoidMax = time.Minute
)

// avoidance keeps reads away from a secondary that was late. Times are in ticks.
type avoidance struct {
	since  int64 // 0: it is not avoided
	length int64
	until  int64
}

// avoid begins an avoidance. It lasts at least until the node answers a ping. mu is held.
func (p *peer) avoid(now int64) {
	a := &p.avoidance
	if now-a.until > ticks(avoidMax) {
		a.length = 0
	}
	a.since, a.length = now, min(max(2*a.length, ticks(avoidMin)), ticks(avoidMax))
	a.until = now + a.length
}

// takesOwnReads reports whether a read can go to this node as a secondary now. If not, it works
// towards that. mu is held.
func (p *peer) takesOwnReads(m *state.Map) bool {
	now, a := p.c.now.Load(), &p.avoidance
	p.wanted = now
	switch {
	case p.over:
		return false
	case p.state == peerIdle:
		p.dial(m)
		return false
	case p.state != peerReady || now < a.until:
		return false
	case a.since != 0 && p.heard.Load() <= a.since:
		a.until = now + ticks(avoidMin)
		p.conn.Send(&wire.Header{Kind: wire.KindPing, ID: pingID}, nil, wire.Life(), nil)
		p.conn.Flush() // does not wait for the socket
		return false
	}
	a.since = 0
	return true
}

// connectOwn prepares the connection for reads that will follow.
func (p *peer) connectOwn(m *state.Map) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.takesOwnReads(m)
}

// sendOwn sends a read to a secondary. It returns false if the primary has to answer it.
func (p *peer) sendOwn(pc *call, mark wire.Mark, m *state.Map, b *wire.Batch) bool {
	p.mu.Lock()
	if !p.takesOwnReads(m) {
		p.mu.Unlock()
		return false
	}
	r, conn := &pc.req, p.conn
	pc.ownTry, pc.sent, pc.epoch = ownAsked, p.c.now.Load(), 0
	p.meta = mark.Append(r.IO.Append(p.meta[:0]))
	h := wire.Header{Kind: r.Kind, Flags: wire.FlagOwn, ID: p.sent.Add(pc), Group: r.Group, Term: r.Term, From: p.epoch, To: p.inc}
	conn.Send(&h, p.meta, nil, nil)
	p.mu.Unlock()
	b.Flush(conn)
	return true
}

// withdrawLate takes all reads back from a secondary that is late with one. mu is held.
func (p *peer) withdrawLate(now int64) (list callList) {
	own := func(pc *call) bool { return pc.ownTry == ownAsked }
	oldest := now
	for pc := range p.sent.All() {
		if own(pc) {
			oldest = min(oldest, pc.sent)
		}
	}
	if now-max(oldest, p.heard.Load()) <= ticks(secondaryQuietMax) && now-oldest <= ticks(secondaryAnswerMax) {
		return list
	}
	for pc := range p.sent.TakeIf(own) {
		list.push(pc)
	}
	p.avoid(now)
	p.c.log.Info("a nearby replica is late; reading from the primaries", "node", p.c.Map().NodeName(p.node),
		"for", time.Duration(p.avoidance.length)*tick)
	return list
}
