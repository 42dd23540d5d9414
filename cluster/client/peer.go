package client

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// peer is one lane to a node's primaries (lanes.go). It is no wire.Caller: what is unanswered when
// a connection ends does not fail, but goes again, to wherever the newest map has its group.
//
//	                                  (hello answered, R15)
//	idle ─(a request)─▶ dialing ─▶ greeting ─▶ ready ─(lost, silent)─▶ broken ─(a moment)─▶ dialing
//	                       │           │                                  ▲
//	                       └───────────┴────────────(failed)──────────────┘
//
// Every connection has a higher epoch than all before it. Requests that come while it is not ready
// wait.
type peer struct {
	c     *Client
	node  state.NodeID
	lane  int
	name  string       // of the client on this lane
	heard atomic.Int64 // tick of the last frame

	doubted atomic.Int64 // tick of an unanswered ping of doubt; 0: there is none
	moved   atomic.Int64 // tick of the last answer to a request, or sign of arriving data

	mu      sync.Mutex // guards what follows
	state   peerState
	conn    *wire.Conn
	epoch   uint64
	inc     uint64              // incarnation of the node it was dialed for
	sent    wire.Pending[*call] // on conn
	waiting callList            // until it is ready
	meta    []byte              // scratch
	since   int64               // tick of the last change of state
	wanted  int64               // tick of the last request for it
	spareAt int64               // tick before which it is not dialed as a spare lane
	newest  int64               // tick at which the newest of the answered requests was sent
	pinged  bool                // since the last frame
	over    bool                // the client is closed
	outage  outage

	avoidance avoidance // as a secondary (R26)
}

// outage is the time in which a node can't be reached.
type outage struct {
	since   int64  // tick; 0: there is none
	fails   int    // in a row
	silent  bool   // it began with a connection that fell silent
	retryAt int64  // tick of the next try
	relayed uint64 // epoch of requests that go through another node (R18); 0: none yet
}

type peerState uint8

const (
	peerIdle peerState = iota
	peerDialing
	peerGreeting
	peerReady
	peerBroken
)

const (
	dialTimeout = 2 * time.Second
	tick        = 100 * time.Millisecond
	pingAfter   = time.Second
	// pingID tells the answer to a ping from the sign that data is arriving, which has no ID.
	pingID = 1
	// A node that talks but owes an answer this long may have lost the request: it is asked again
	// on a new connection, unless the request is still in a queue that moves.
	answerMax = 30 * time.Second
	// A node that nobody wants any more is not tried again.
	forgetAfter = 10 * time.Second
)

func ticks(d time.Duration) int64 { return int64((d + tick - 1) / tick) }

// send sends a call, or keeps it until that is possible.
func (p *peer) send(pc *call, m *state.Map, b *wire.Batch) {
	p.c.rouse()
	p.mu.Lock()
	if p.over {
		p.mu.Unlock()
		pc.job.settled(ErrClosed, b)
		return
	}
	if p.state == peerReady {
		conn := p.conn
		p.put(pc)
		p.mu.Unlock()
		b.Flush(conn)
		return
	}
	p.wanted = p.c.now.Load()
	far := p.unreachable(m)
	if far {
		pc.epoch = p.relayEpoch(pc)
	}
	p.mu.Unlock()
	if far && p.c.relay(pc, m, b) {
		return
	}
	p.mu.Lock()
	if p.over { // in this moment
		p.mu.Unlock()
		pc.job.settled(ErrClosed, b)
		return
	}
	if p.state == peerReady { // likewise
		conn := p.conn
		p.put(pc)
		p.mu.Unlock()
		b.Flush(conn)
		return
	}
	p.waiting.push(pc)
	if p.state == peerIdle {
		p.dial(m)
	}
	p.mu.Unlock()
}

// put queues a request on the connection. mu is held.
func (p *peer) put(pc *call) {
	r := &pc.req
	pc.sent, pc.epoch = p.c.now.Load(), 0
	p.meta = r.IO.Append(p.meta[:0])
	h := wire.Header{Kind: r.Kind, Flags: r.Flags, ID: p.sent.Add(pc), Group: r.Group, Term: r.Term, From: p.epoch, To: pc.inc}
	p.conn.Send(&h, p.meta, r.Data, r.Owner)
}

// dial begins a connection. mu is held.
func (p *peer) dial(m *state.Map) {
	n := m.Node(p.node)
	if n == nil {
		p.broken()
		return
	}
	p.set(peerDialing)
	p.epoch = p.c.epochs.Add(1)
	p.inc = n.Inc
	addr, epoch := n.Addr, p.epoch
	if !p.c.spawn(func() { p.connect(addr, epoch) }) {
		p.broken()
	}
}

// set changes the state. mu is held.
func (p *peer) set(s peerState) {
	p.state, p.since = s, p.c.now.Load()
}

// broken has the tender try again after a while. mu is held.
func (p *peer) broken() {
	p.set(peerBroken)
	o := &p.outage
	o.fails++
	wait := ticks(backoff(o.fails + 2))
	if o.fails == 1 {
		wait = 0
		o.since = p.since
		p.c.doubts.Store(true)
	}
	o.retryAt = p.since + wait
	p.c.wakeTender()
}

// connect dials and greets. The answer comes to Frame.
func (p *peer) connect(addr string, epoch uint64) {
	conn, err := wire.DialFrames(p.c.cfg.Net, addr, dialTimeout, p)
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil {
		if p.outage.fails == 0 {
			p.c.log.Debug("dial", "node", p.node, "address", addr, "error", err)
		}
		p.broken()
		return
	}
	if p.c.closed() {
		conn.Start()
		conn.Close(ErrClosed)
		p.broken()
		return
	}
	p.conn = conn
	p.set(peerGreeting)
	p.heard.Store(p.c.now.Load())
	p.pinged = false
	p.doubted.Store(0)
	conn.Start()
	hello := wire.ClientHello{Client: p.name, Epoch: epoch}
	conn.Send(&wire.Header{Kind: wire.KindHello, Flags: p.helloFlags(), From: epoch}, hello.Append(nil), wire.Life(), nil)
	conn.Flush()
}

// Frame takes an answer.
func (p *peer) Frame(conn *wire.Conn, f *wire.Frame, b *wire.Batch) {
	if now := p.c.now.Load(); p.heard.Load() != now {
		p.heard.Store(now)
	}
	if p.doubted.Load() != 0 {
		p.doubted.Store(0)
	}
	switch f.Kind {
	case wire.KindHello | wire.KindAnswer:
		p.greeted(conn, f, b)
		return
	case wire.KindPing | wire.KindAnswer:
		if f.Saturated() {
			p.saturated()
		} else if f.ID != pingID { // a request or an answer is arriving
			p.moved.Store(p.c.now.Load())
		}
		return
	}
	if f.Kind&wire.KindAnswer == 0 {
		return
	}
	p.mu.Lock()
	if p.conn != conn {
		p.mu.Unlock()
		return
	}
	pc, ok := p.sent.Take(f.ID)
	if ok {
		p.newest = max(p.newest, pc.sent)
		p.moved.Store(p.c.now.Load())
	}
	p.mu.Unlock()
	if !ok {
		return // withdrawn
	}
	if err := pc.parse(f); err != nil {
		p.c.Stats.Mismatches.Add(1)
		p.c.log.Warn("cannot decode a node's response", "node", p.node, "kind", f.Kind, "error", err,
			"next", "check the network to that node")
		p.c.retry(pc, 0)
		conn.Close(err)
		return
	}
	if q, ok := pc.job.(*flushPoll); ok {
		q.req.Dst = append(q.req.Dst[:0], f.Meta...)
	}
	superseded := pc.req.Status == wire.StatusOldConn && pc.epoch == 0
	pc.job.Answered(&pc.req, b)
	if superseded { // by what was relayed under a higher epoch: this connection is refused for ever
		conn.Close(fmt.Errorf("node %d has a newer connection from this client", p.node))
	}
}

// greeted: the primary has dropped what was unnumbered from our older connections (R15). What waits
// may go.
func (p *peer) greeted(conn *wire.Conn, f *wire.Frame, b *wire.Batch) {
	p.mu.Lock()
	if p.conn != conn || p.state != peerGreeting {
		p.mu.Unlock()
		return
	}
	if f.Status != wire.StatusOK && f.Status != wire.StatusDenied { // denied: each request is told so
		if f.Status == wire.StatusBusy && p.helloFlags() == wire.FlagSpare {
			p.forgo()
		}
		p.mu.Unlock()
		conn.Close(fmt.Errorf("handshake refused: %s %s", f.Status, f.Meta))
		return
	}
	if p.outage.relayed > p.epoch { // a relayed change may still arrive, and would not be refused
		p.mu.Unlock()
		conn.Close(fmt.Errorf("requests for node %d were relayed during the handshake", p.node))
		return
	}
	p.set(peerReady)
	p.outage = outage{}
	list := p.waiting.drain()
	p.mu.Unlock()
	for pc := list.pop(); pc != nil; pc = list.pop() {
		p.c.dispatch(pc, b) // the map may have moved on
	}
}

// Closed: what was sent is to be sent again. What was relayed (R18), or was for a secondary
// (R26), goes another way.
func (p *peer) Closed(conn *wire.Conn, err error) {
	p.mu.Lock()
	if p.conn != conn {
		p.mu.Unlock()
		return
	}
	p.conn = nil
	n := p.sent.Len()
	var relayed, own callList
	for pc := range p.sent.All() {
		switch {
		case pc.epoch != 0:
			relayed.push(pc)
		case pc.ownTry == ownAsked:
			own.push(pc)
		default:
			p.waiting.push(pc)
		}
	}
	p.sent = wire.Pending[*call]{}
	p.c.Stats.Reconnects.Add(1)
	if !p.c.closed() {
		p.c.log.Debug("connection lost", "node", p.node, "unanswered", n, "error", err)
	}
	p.broken()
	p.mu.Unlock()
	for pc := relayed.pop(); pc != nil; pc = relayed.pop() {
		p.c.peer(pc.node, p.lane).renewRelay(pc.epoch)
		p.c.retry(pc, 0)
	}
	for pc := own.pop(); pc != nil; pc = own.pop() {
		p.c.retry(pc, 0)
	}
}

// sweep has everything that a newer map sends elsewhere go there.
func (p *peer) sweep(m *state.Map, b *wire.Batch) {
	p.mu.Lock()
	elsewhere := func(pc *call) bool {
		g := m.Group(pc.group())
		return g == nil || g.Primary.Node != pc.node || g.Primary.Inc != pc.inc || g.Resumes != pc.resumes
	}
	var list callList
	for pc := range p.sent.TakeIf(elsewhere) {
		list.push(pc)
	}
	waiting := p.waiting.drain()
	for pc := waiting.pop(); pc != nil; pc = waiting.pop() {
		if elsewhere(pc) {
			list.push(pc)
		} else {
			p.waiting.push(pc)
		}
	}
	p.mu.Unlock()
	for pc := list.pop(); pc != nil; pc = list.pop() {
		p.c.Stats.Retries.Add(1)
		p.c.dispatch(pc, b)
	}
}

// look asks whether the node is silent, and whether it is time to try again. The tender calls it.
func (p *peer) look(m *state.Map, now, silence int64, b *wire.Batch) {
	p.mu.Lock()
	var end *wire.Conn
	var why error
	var far bool
	var list callList
	switch p.state {
	case peerBroken:
		n := m.Node(p.node)
		far = p.unreachable(m)
		switch {
		case p.waiting.n == 0 && now-p.wanted > ticks(forgetAfter):
			p.set(peerIdle)
			p.outage = outage{}
		case now >= p.outage.retryAt || n != nil && n.Inc != p.inc:
			p.dial(m)
		}
	case peerDialing:
		far = p.unreachable(m)
	case peerGreeting:
		if now-p.since >= silence {
			end, why = p.conn, fmt.Errorf("node %d does not answer the handshake", p.node)
		}
	case peerReady:
		list = p.withdrawLate(now)
		// Where it was started again, or cut off, its end of this connection may be gone.
		if n := m.Node(p.node); n != nil && n.Up && n.Inc != p.inc {
			end, why = p.conn, fmt.Errorf("node %d has reconnected", p.node)
		} else {
			end, why = p.silent(now, silence)
			p.outage.silent = end != nil
		}
	}
	if far {
		list = p.waiting.drain()
	}
	p.mu.Unlock()
	if end != nil {
		end.Close(why)
	}
	for pc := list.pop(); pc != nil; pc = list.pop() {
		p.c.dispatch(pc, b)
	}
}

// silent decides whether a node that owes answers is given up. It is asked for a sign of life
// first. mu is held.
func (p *peer) silent(now, silence int64) (*wire.Conn, error) {
	if p.ignoresPing(now, silence) {
		p.wanted = now // the outage is remembered for the next request
		return p.conn, fmt.Errorf("node %d does not answer a ping", p.node)
	}
	if p.sent.Len() == 0 {
		p.pinged = false
		return nil, nil
	}
	sent := now // when the oldest was
	for pc := range p.sent.All() {
		sent = min(sent, pc.sent)
	}
	quiet := now - max(p.heard.Load(), sent)
	switch {
	case quiet >= silence:
		return p.conn, fmt.Errorf("node %d does not answer pending requests", p.node)
	case max(now-max(sent, p.moved.Load()), p.newest-sent) >= ticks(answerMax):
		return p.conn, fmt.Errorf("node %d has not answered for %s", p.node, answerMax)
	case quiet >= ticks(pingAfter) && !p.pinged:
		p.pinged = true
		p.c.doubts.Store(true)
		p.conn.Send(&wire.Header{Kind: wire.KindPing, ID: pingID}, nil, wire.Life(), nil)
		p.conn.Flush() // doesn't wait for the socket
	case quiet < ticks(pingAfter):
		p.pinged = false
	}
	return nil, nil
}

// close ends the connection and returns what waited.
func (p *peer) close() (list callList) {
	p.mu.Lock()
	conn := p.conn
	list = p.waiting.drain()
	for pc := range p.sent.All() {
		list.push(pc)
	}
	p.sent = wire.Pending[*call]{}
	p.conn, p.over = nil, true
	p.mu.Unlock()
	if conn != nil {
		conn.Close(ErrClosed)
	}
	return list
}
