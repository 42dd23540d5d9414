package trust

import (
	"net"
	"slices"
	"sync"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// conns are open connections. They are not wrapped, because the data path wants bare sockets. So
// the list finds out by itself which ones were closed.
type conns struct {
	mu   sync.Mutex // guards what follows
	list []conn
	open int // how many were left by the last pruning
}

// conn is a connection and who is at its other end.
type conn struct {
	net.Conn
	kind Kind
	name string
}

// closed is also true of a simulated plain connection, which cannot tell.
func (c conn) closed() bool {
	if t, ok := beneath[interface{ Closed() bool }](c.Conn); ok {
		return t.Closed()
	}
	tcp, ok := beneath[*net.TCPConn](c.Conn)
	if !ok {
		return true
	}
	raw, err := tcp.SyscallConn()
	return err != nil || raw.Control(func(uintptr) {}) != nil
}

// removed says whether the other end is a removed node, or root on one.
func (c conn) removed(t *state.Trust) bool {
	return (c.kind == Node || c.kind == Local) && isRemoved(t, c.name)
}

func isRemoved(t *state.Trust, uuid string) bool {
	if t == nil {
		return false
	}
	k := t.Key(uuid)
	return k != nil && k.Removed
}

func (cs *conns) add(c conn) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if len(cs.list) > 2*cs.open {
		cs.prune()
	}
	cs.list = append(cs.list, c)
}

func (cs *conns) prune() {
	cs.list = slices.DeleteFunc(cs.list, conn.closed)
	cs.open = len(cs.list)
}

func (cs *conns) all() []conn {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.prune()
	return slices.Clone(cs.list)
}
