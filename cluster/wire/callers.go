package wire

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// callerDialTimeout bounds the wait for a node that does not answer to a connect.
const callerDialTimeout = time.Second

// Callers keeps one connection to each node that was asked something. Safe for concurrent use.
type Callers struct {
	net Network

	mu    sync.Mutex // guards what follows
	nodes map[string]*callee
	ended bool
}

// callee is a node at one address. All who ask it share one connection, and one dial.
type callee struct {
	dialed chan struct{} // closed when the dial has its outcome, which follows
	c      *Caller
	err    error
}

// lost says that the node has to be dialled again.
func (n *callee) lost() bool {
	select {
	case <-n.dialed:
		return n.err != nil || n.c.Err() != nil
	default:
		return false
	}
}

// NewCallers makes one that dials through n.
func NewCallers(n Network) *Callers { return &Callers{net: n, nodes: map[string]*callee{}} }

// Do asks the node at addr and waits for the answer. A connection that ended is replaced.
func (cs *Callers) Do(ctx context.Context, addr string, h Header, meta []byte) (Header, []byte, error) {
	return cs.DoWith(ctx, addr, h, meta, nil)
}

// DoWith is Do with data.
func (cs *Callers) DoWith(ctx context.Context, addr string, h Header, meta, data []byte) (Header, []byte, error) {
	n, err := cs.callee(addr)
	if err != nil {
		return Header{}, nil, fmt.Errorf("%s of %s: %w", h.Kind, addr, err)
	}
	// A leader that fell silent must not keep anybody from asking the next one.
	select {
	case <-n.dialed:
	case <-ctx.Done():
		return Header{}, nil, fmt.Errorf("dial %s: %w", addr, context.Cause(ctx))
	}
	if n.err != nil {
		return Header{}, nil, n.err
	}
	ans, meta, _, err := n.c.Do(ctx, h, meta, data)
	return ans, meta, err
}

// callee returns the node at addr, which is being dialled if need be.
func (cs *Callers) callee(addr string) (*callee, error) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.ended {
		return nil, errors.New("this program is stopping")
	}
	n := cs.nodes[addr]
	if n == nil || n.lost() {
		n = &callee{dialed: make(chan struct{})}
		cs.nodes[addr] = n
		go cs.dial(n, addr)
	}
	return n, nil
}

func (cs *Callers) dial(n *callee, addr string) {
	c, err := DialCaller(cs.net, addr, callerDialTimeout)
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if err == nil && (cs.ended || cs.nodes[addr] != n) {
		c.Close()
		err = fmt.Errorf("dial %s: cancelled", addr)
	}
	n.c, n.err = c, err
	close(n.dialed)
}

// Drop ends the connection to addr, which does not answer, so that the next request does not wait
// behind the last one.
func (cs *Callers) Drop(addr string) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if n := cs.nodes[addr]; n != nil && n.c != nil {
		n.c.Close()
	}
	delete(cs.nodes, addr)
}

// Close ends all connections.
func (cs *Callers) Close() {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.ended = true
	for _, n := range cs.nodes {
		if n.c != nil {
			n.c.Close()
		}
	}
}
