package wire

import (
	"net"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// strayAfter is how long a connection may stay on a path other than the current one. A dial puts it
// there when the current path is slow for a moment, or before the node has a peer address.
const strayAfter = 5 * time.Second

// dialed is a connection that Paths has made.
type dialed struct {
	nc     net.Conn // a bare socket, which the data path needs; otherwise a *closable
	to     string   // as in path
	detour bool
	at     time.Time
	pinned bool   // see Pin
	acked  uint64 // bytes, when carries began to count
	seenAt time.Time

	counted tcpCounts // by TakeSegments
}

// closable is a simulated connection that can tell whether it was closed.
type closable struct {
	net.Conn
	closed atomic.Bool
}

func (c *closable) Close() error {
	c.closed.Store(true)
	return c.Conn.Close()
}

// control calls f with the socket, if there is one. It reports whether the connection is open.
func (d *dialed) control(f func(fd uintptr)) (open bool) {
	if c, ok := d.nc.(*closable); ok {
		return !c.closed.Load()
	}
	raw, err := d.nc.(*net.TCPConn).SyscallConn()
	return err == nil && raw.Control(f) == nil
}

func (d *dialed) closed() bool { return !d.control(func(uintptr) {}) }

// tracking is a path whose connections Paths remembers.
type tracking struct {
	onePath
	ps *Paths
}

func (t tracking) Dial(addr string, timeout time.Duration) (net.Conn, error) {
	nc, err := t.onePath.Dial(addr, timeout)
	if err != nil {
		return nil, err
	}
	if _, bare := nc.(*net.TCPConn); !bare {
		nc = &closable{Conn: nc}
	}
	t.ps.mu.Lock()
	defer t.ps.mu.Unlock()
	t.ps.add(addr, &dialed{nc: nc, to: t.to})
	return nc, nil
}

// add remembers a new connection to a node. mu is held.
func (ps *Paths) add(addr string, d *dialed) {
	d.at = time.Now()
	ps.conns[addr] = append(slices.DeleteFunc(ps.conns[addr], (*dialed).closed), d)
}

func beneathTLS(nc net.Conn) net.Conn {
	if t, ok := nc.(*TLSConn); ok {
		return t.NetConn()
	}
	return nc
}

// Pin leaves a connection to addr on a direct path until that fails, for requests that cannot be
// repeated. nc may wrap what Dial returned.
func (ps *Paths) Pin(addr string, nc net.Conn) {
	nc = beneathTLS(nc)
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for _, d := range ps.conns[addr] {
		d.pinned = d.pinned || d.nc == nc && !d.detour
	}
}

// reset ends some of the connections to a node. Their unsent data is discarded, so that it does not
// arrive when the path works again. mu is held.
func (ps *Paths) reset(addr string, chosen func(*dialed) bool) {
	ps.conns[addr] = slices.DeleteFunc(ps.conns[addr], func(d *dialed) bool {
		if !chosen(d) {
			return false
		}
		if tcp, ok := d.nc.(*net.TCPConn); ok {
			tcp.SetLinger(0)
		}
		d.nc.Close()
		return true
	})
}

// gather resets connections that are not on the current path, if that works. mu is held.
func (ps *Paths) gather(r *route, now time.Time, resyncing bool) {
	p := r.current()
	if !p.proven || p.waited(now) > 0 {
		return
	}
	ps.reset(r.Addr, func(d *dialed) bool {
		if d.to == p.to {
			return false
		}
		// A dial that ended just after its path had failed.
		failed := slices.ContainsFunc(r.paths, func(o *path) bool { return o.to == d.to && o.state == PathDown })
		age := p.answered.Sub(d.at)
		return failed || !d.pinned && age >= strayAfter && (!resyncing || d.detour || age >= resyncWaitMax)
	})
}

// carries reports whether the other end of a path has acknowledged more than a large ping on some
// connection within patienceMin. Small packets prove nothing about the MTU. But they suffice for a
// route that is only doubted: its probe must first dial, which a full queue delays. mu is held.
func (ps *Paths) carries(r *route, p *path, now time.Time) (yes bool) {
	for _, d := range ps.conns[r.Addr] {
		if d.to != p.to {
			continue
		}
		d.control(func(fd uintptr) {
			if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
				recent, enough := now.Sub(d.seenAt) < patienceMin, info.Bytes_acked-d.acked >= lifeBytes
				if !recent || enough { // a slow link needs several looks
					d.acked, d.seenAt = info.Bytes_acked, now
				}
				heard := time.Duration(info.Last_ack_recv)*time.Millisecond < hurryAfter
				yes = yes || recent && enough || heard && !r.alwaysWatched()
			}
		})
	}
	return yes
}
