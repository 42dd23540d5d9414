package connlimit

import (
	"net"
	"syscall"
	"time"
)

const (
	// handshakeGrace is how long a caller that has sent something is safe from later callers of its
	// own address, unless it was refused. Without it, a burst could keep all its members from
	// finishing.
	handshakeGrace = time.Second
	// handshakeStale is the age from which a connection goes first, whatever its address is.
	handshakeStale = 10 * time.Second
)

// Listen returns a listener whose connections are in the table.
func (t *Table) Listen(l net.Listener) net.Listener {
	if t == nil {
		return l
	}
	return listener{l, t}
}

type listener struct {
	net.Listener
	t *Table
}

func (l listener) Accept() (net.Conn, error) {
	for {
		if nc, err := l.Listener.Accept(); err != nil || l.t.Arrive(nc) {
			return nc, err
		}
	}
}

// Arrive enters a connection that was just accepted. If too many are in their handshake, it closes
// one, and returns false if that is nc. It ignores connections that are not sockets.
func (t *Table) Arrive(nc net.Conn) bool {
	socket, ok := nc.(syscall.Conn)
	if t == nil || !ok {
		return true
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return true // it is closed
	}
	e := &Entry{t: t, conn: nc, raw: raw, arrived: time.Now()}
	t.mu.Lock()
	if len(t.entries) > 2*t.survivors {
		t.prune()
	}
	t.enter(e, t.sources, sourceOf(nc)+" at "+nc.LocalAddr().String())
	e.inHandshakes = t.handshakes.PushBack(e)
	victim := t.surplusHandshake()
	t.mu.Unlock()
	if victim != nil {
		victim.conn.Close() // this returns when the file is free
		t.note(refuse(LimitHandshakes, "closed a connection from %s: %d connections are in their handshake, which is this node's limit",
			victim.account.name, t.limits.Handshakes))
	}
	return victim != e
}

// surplusHandshake removes and returns a connection to close; nil if there is room. mu is held.
func (t *Table) surplusHandshake() *Entry {
	for at := t.handshakes.Back(); at != nil && t.handshakes.Len() > t.limits.Handshakes; {
		e := at.Value.(*Entry)
		if at = at.Prev(); e.closed() {
			t.remove(e)
		}
	}
	if t.handshakes.Len() <= t.limits.Handshakes {
		return nil
	}
	e := t.handshakes.Front().Value.(*Entry)
	if time.Since(e.arrived) < handshakeStale {
		for at := largest(t.sources).entries.Front(); at != nil; at = at.Next() {
			if e = at.Value.(*Entry); e.refused || time.Since(e.arrived) > handshakeGrace || e.silent() {
				break
			}
		}
	}
	t.remove(e)
	return e
}

// sourceOf names the other end of a connection.
func sourceOf(nc net.Conn) string {
	if from, ok := nc.RemoteAddr().(*net.TCPAddr); ok {
		return "address " + from.IP.String()
	}
	return "the unix socket"
}
