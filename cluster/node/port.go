package node

import (
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// port is where other programs reach this node, and how it reaches other nodes.
type port struct {
	mux                         *wire.Mux
	frames, raft, through, http net.Listener
	sheepdog                    net.Listener

	// The local socket, for the frames of this machine's clients; nil: there is none.
	local       *wire.Mux
	localFrames net.Listener

	net   *wire.Paths   // the way to other nodes
	peers *wire.Callers // questions to other nodes

	mu    sync.Mutex // guards what follows
	conns map[*wire.Conn]struct{}
	ended bool
}

// openPort listens.
func openPort(cfg *Config, member *trust.Member, paths *wire.Paths) (*port, error) {
	l, err := cfg.Net.Listen(cfg.Listen)
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", cfg.Listen, err)
	}
	p := &port{mux: wire.NewMux(cfg.Connections.Listen(l)), net: paths, conns: map[*wire.Conn]struct{}{}}
	p.frames, p.raft = p.mux.Listen(wire.PrefaceFrames), nodesListener{p.mux.Listen(wire.PrefaceRaft), cfg.Connections}
	p.through, p.http = nodesListener{p.mux.Listen(wire.PrefaceThrough), cfg.Connections}, p.mux.Listen("")
	p.sheepdog = p.mux.Listen(wire.Sheepdog)
	p.peers = wire.NewCallers(p.net)
	if _, real := cfg.Net.(wire.TCP); real {
		p.openLocal(cfg, member)
	}
	return p, nil
}

// openLocal may fail without harm, since clients then use the port.
func (p *port) openLocal(cfg *Config, member *trust.Member) {
	l, err := member.ListenLocal()
	if err != nil {
		cfg.Logger.Info("the local socket is not available; this machine's clients use TCP", "reason", err)
		return
	}
	p.local = wire.NewMux(cfg.Connections.Listen(l))
	p.local.Gate, p.localFrames = member.LocalGate(), p.local.Listen(wire.PrefaceFrames)
}

// serve starts the goroutines that accept connections, each by run. connect gives those for frames
// their handlers.
func (p *port) serve(run func(func()), connect func(net.Conn) *wire.Conn) {
	run(func() { p.mux.Serve() })
	run(func() { p.accept(p.frames, connect) })
	if p.local != nil {
		run(func() { p.local.Serve() })
		run(func() { p.accept(p.localFrames, connect) })
	}
}

// Sheepdog gives the connections to the node's port that speak the original Sheepdog's protocol.
func (n *Node) Sheepdog() net.Listener { return n.port.sheepdog }

var errStopping = errors.New("this node is stopping")

// accept serves the frames of all connections that come.
func (p *port) accept(l net.Listener, connect func(net.Conn) *wire.Conn) {
	for {
		nc, err := l.Accept()
		if err != nil {
			return
		}
		c := connect(nc)
		p.mu.Lock()
		p.conns[c] = struct{}{}
		ended := p.ended
		p.mu.Unlock()
		c.Start()
		if ended {
			c.Close(errStopping)
		}
	}
}

// forget is told that a connection has ended.
func (p *port) forget(c *wire.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.conns, c)
}

// closeTimeout bounds the wait for connections to end.
const closeTimeout = 2 * time.Second

// close ends all connections to this node. Their last frames are handled before it returns.
func (p *port) close() {
	p.mux.Close()
	if p.local != nil {
		p.local.Close()
	}
	p.mu.Lock()
	p.ended = true
	for c := range p.conns {
		c.Close(errStopping)
	}
	p.mu.Unlock()
	for end := time.Now().Add(closeTimeout); time.Now().Before(end); time.Sleep(time.Millisecond) {
		p.mu.Lock()
		left := len(p.conns)
		p.mu.Unlock()
		if left == 0 {
			return
		}
	}
}
