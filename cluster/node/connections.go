package node

import (
	"net"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/connlimit"
)

// framesIdle is the silence after which a client's connection may be closed to make room. A client
// that waits for an answer, or follows the map, pings every second.
const framesIdle = 10 * time.Second

// nodesListener takes the connections of a protocol that only nodes speak out of the limits.
type nodesListener struct {
	net.Listener
	table *connlimit.Table
}

func (l nodesListener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err == nil {
		l.table.Find(nc).Exempt()
	}
	return nc, err
}

// unverified handles the frames of a caller without TLS, in a cluster that allows that. It counts
// as a client until it sends a frame that only nodes send.
type unverified struct {
	*control
	nc      net.Conn
	entry   *connlimit.Entry // nil: it is a node
	refusal error            // why it was not admitted as a client
}

// connectUnverified does not close a connection that is beyond the limit of its address, because it
// may be that of a node which shares the address with clients.
func (k *control) connectUnverified(nc net.Conn, entry *connlimit.Entry) *wire.Conn {
	if err := k.n.door.Admit(nc.RemoteAddr(), nc.LocalAddr()); err != nil {
		return k.connectStranger(nc, err)
	}
	if entry == nil {
		return wire.NewConn(nc, k)
	}
	u := &unverified{k, nc, entry, entry.Admit(connlimit.Frames, connlimit.User{})}
	if entry.IdleAfter(framesIdle); u.refusal != nil {
		nc.SetReadDeadline(time.Now().Add(strangerTimeMax))
	}
	return wire.NewConn(nc, u)
}

// Frame implements wire.Handler.
func (u *unverified) Frame(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	switch {
	case u.entry == nil:
	case access.Kinds[f.Kind] == access.Node, f.Kind == wire.KindPing && f.Flags != 0:
		u.entry.Exempt()
		u.nc.SetReadDeadline(time.Time{})
		u.entry = nil
	case u.refusal != nil && (f.Kind == wire.KindHello || f.Kind == wire.KindWatch):
		reply(c, f.Header, wire.StatusBusy, []byte(u.refusal.Error()), b)
		return
	case refuseSpare(u.entry, c, f, b):
		return
	default:
		u.entry.IdleAfter(framesIdle)
	}
	u.control.Frame(c, f, b)
}

// refuseSpare refuses a busy client's further lane if its user is short of connections. Without a
// connection for its watch a client loses its sessions, and without the lane only some speed.
func refuseSpare(entry *connlimit.Entry, c *wire.Conn, f *wire.Frame, b *wire.Batch) bool {
	if f.Kind != wire.KindHello || f.Flags&wire.FlagSpare == 0 || !entry.Crowded() {
		return false
	}
	entry.IdleAfter(0)
	reply(c, f.Header, wire.StatusBusy, []byte("too few connections are left for further lanes"), b)
	return true
}

// tokens bounds the goroutines of each account, so that no user can take those of another user or
// of the nodes. Connections without an account share the nil one.
type tokens struct {
	max int

	mu   sync.Mutex
	held map[*connlimit.Account]int
}

func newTokens(max int) *tokens { return &tokens{max: max, held: map[*connlimit.Account]int{}} }

func (t *tokens) take(a *connlimit.Account) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.held[a] >= t.max {
		return false
	}
	t.held[a]++
	return true
}

func (t *tokens) give(a *connlimit.Account) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.held[a]--; t.held[a] == 0 {
		delete(t.held, a)
	}
}
