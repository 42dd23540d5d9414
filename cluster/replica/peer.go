package replica

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

const (
	dialTimeout = time.Second
	redialAfter = 100 * time.Millisecond
	callLimit   = 20 * time.Second // of most questions
)

// peer is the connection on which this node, as a primary, talks to another node.
type peer struct {
	e     *Engine
	node  state.NodeID
	heard atomic.Int64 // when it last said anything, as time since start
	slow  atomic.Bool  // it stays out of our sets for its slowness (slow.go)
	signs signs        // of its speed

	mu      sync.Mutex
	conn    *wire.Conn
	dialing bool
	closed  bool
	tried   time.Time
	// by disk: its room and its pressure, as it said last (store rules 19 and 22)
	credits map[uint32]*peerDrive
	calls   *wire.Calls // on conn
}

// peers are those that this node has talked to.
type peers struct {
	mu    sync.Mutex
	nodes map[state.NodeID]*peer
}

func (ps *peers) all() []*peer {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return slices.Collect(maps.Values(ps.nodes))
}

var start = time.Now()

// peer returns the connection to a node, made at first use.
func (e *Engine) peer(id state.NodeID) *peer {
	e.peers.mu.Lock()
	defer e.peers.mu.Unlock()
	p := e.peers.nodes[id]
	if p == nil {
		p = &peer{e: e, node: id, calls: new(wire.Calls), credits: map[uint32]*peerDrive{}}
		if e.peers.nodes == nil {
			e.peers.nodes = map[state.NodeID]*peer{}
		}
		e.peers.nodes[id] = p
	}
	return p
}

// nodesChanged closes connections to incarnations that ended.
func (e *Engine) nodesChanged(m *state.Map) {
	e.peers.mu.Lock()
	defer e.peers.mu.Unlock()
	for id, p := range e.peers.nodes {
		if n := m.Node(id); n == nil || n.Removed {
			delete(e.peers.nodes, id)
			go p.close()
		}
	}
}

// current returns the connection, nil while there is none.
func (p *peer) current() *wire.Conn {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.conn
}

// ensure has the peer dialed, unless that was tried a moment ago.
func (p *peer) ensure() {
	p.mu.Lock()
	defer p.mu.Unlock()
	// Close waits for what was begun before it
	if p.conn != nil || p.dialing || p.closed || time.Since(p.tried) < redialAfter || p.e.ctx.Err() != nil {
		return
	}
	p.dialing, p.tried = true, time.Now()
	p.e.wg.Go(p.dial)
}

// connect waits for a connection.
func (p *peer) connect(ctx context.Context) error {
	for i := 0; p.current() == nil; i++ {
		if i > 40 {
			return fmt.Errorf("node %d cannot be reached", p.node)
		}
		p.ensure()
		if err := wait.Sleep(ctx, 25*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

func (p *peer) dial() {
	var conn *wire.Conn
	err := fmt.Errorf("node %d is unknown", p.node)
	if n := p.e.agreed().Node(p.node); n != nil {
		conn, err = wire.DialFrames(p.e.cfg.Net, n.Addr, dialTimeout, p)
	}
	p.mu.Lock()
	p.dialing = false
	if err == nil && p.closed {
		p.mu.Unlock()
		conn.Close(nil)
		return
	}
	if err == nil {
		p.conn = conn
		p.heard.Store(int64(time.Since(start)))
	}
	p.mu.Unlock()
	if err != nil {
		p.e.peerFailed(p, err)
		return
	}
	conn.Start()
	p.e.peerUp(p)
}

// peerUp resumes the streams of all groups to p.
func (e *Engine) peerUp(p *peer) {
	var b wire.Batch
	e.eachMember(p, func(l *leading, m *member) { l.pump(m, &b) })
	b.End()
}

// eachMember calls f for every group in which a node follows us, with its mu held.
func (e *Engine) eachMember(p *peer, f func(*leading, *member)) {
	e.eachGroup(func(g *group) {
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.leading == nil {
			return
		}
		for _, m := range g.leading.members {
			if m.p == p {
				f(g.leading, m)
			}
		}
	})
}

// peerFailed has p taken out of every set of ours (R8): it cannot be reached, or owes an answer and
// is silent.
func (e *Engine) peerFailed(p *peer, err error) {
	n := 0
	e.eachMember(p, func(l *leading, m *member) {
		l.suspect(m)
		n++
	})
	if n > 0 {
		e.log.sparsely("a replica does not answer", p.node, 0, fmt.Errorf("%d groups: %w", n, err))
	}
}

// call sends a request and has done called with its answer, or with nil when there will be none;
// not at all if it returns false: there is no connection. done runs in the connection's reader
// goroutine and may be called before call returns.
func (p *peer) call(h *wire.Header, meta, data []byte, owner wire.Holder, limit time.Duration, done func(*wire.Frame, *wire.Batch), b *wire.Batch) bool {
	p.mu.Lock()
	conn := p.conn
	if conn == nil {
		p.mu.Unlock()
		p.ensure()
		return false
	}
	h.ID = p.calls.Add(time.Now().Add(limit), done)
	p.mu.Unlock()
	conn.Send(h, meta, data, owner)
	b.Flush(conn)
	return true
}

// Frame takes answers and acknowledgements.
func (p *peer) Frame(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	p.heard.Store(int64(time.Since(start)))
	if f.Kind != wire.KindPing|wire.KindAnswer {
		p.e.slow.exchange()
	}
	switch {
	case f.Kind == wire.KindAcks:
		credit, list, err := wire.ParseAcks(f.Meta)
		if err == nil {
			room := p.takeCredit(credit)
			room.takePressure(&f.Header)
			err = wire.EachGroupPos(list, func(pos wire.GroupPos) {
				p.e.group(state.GroupID(pos.Group)).acked(p, f.From, pos, room, b)
			})
		}
		if err != nil {
			c.Close(fmt.Errorf("acknowledgement of node %d: %w", p.node, err))
		}
	case f.Kind == wire.KindAppend|wire.KindAnswer: // only refusals are answered
		p.e.group(state.GroupID(f.Group)).refused(p, c, f, b)
	case f.Kind&wire.KindAnswer != 0:
		p.mu.Lock()
		calls := p.calls
		p.mu.Unlock()
		calls.Answer(f, b)
	}
}

// Closed fails what waits, and dials again at once to learn more: the machine of a dead process
// refuses, and behind a broken cable nobody answers.
func (p *peer) Closed(c *wire.Conn, err error) {
	p.mu.Lock()
	if p.conn == c {
		p.conn = nil
	}
	calls := p.calls
	p.calls = new(wire.Calls)
	p.tried = time.Time{}
	p.mu.Unlock()
	calls.GiveUp(time.Time{}, true)
	p.ensure()
}

// expire ends the connection to a peer that lets a call wait too long.
func (p *peer) expire(now time.Time) {
	p.mu.Lock()
	conn, calls := p.conn, p.calls
	p.mu.Unlock()
	switch {
	case !calls.Late(now):
	case now.Sub(p.lastHeard()) <= replicaSilenceMax:
		// it talks, but some answer did not come in time
		calls.GiveUp(now, false)
	case conn != nil:
		p.stalled(conn)
	}
}

func (p *peer) lastHeard() time.Time { return start.Add(time.Duration(p.heard.Load())) }

// stalled gives a silent connection up.
func (p *peer) stalled(conn *wire.Conn) {
	err := fmt.Errorf("node %d has not answered for %v", p.node, time.Since(p.lastHeard()).Round(time.Millisecond))
	p.e.wg.Go(func() {
		p.e.peerFailed(p, err)
		conn.Close(err)
	})
}

// close ends the connection for good.
func (p *peer) close() {
	p.mu.Lock()
	p.closed = true
	conn := p.conn
	p.mu.Unlock()
	if conn != nil {
		conn.Close(fmt.Errorf("node %d is no longer needed", p.node))
	}
}
