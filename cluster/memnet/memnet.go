// Package memnet is a network in memory for simulations: hosts that listen and dial by address, and
// faults between any two of them. Under testing/synctest its connections block durably, so that
// virtual time passes.
//
// It behaves as TCP does:
//
//   - Bytes arrive in order or not at all. While a direction is cut they wait, as if they were sent
//     again, and arrive after it heals.
//   - A host that is killed resets its connections. Its peers hear nothing while the way is cut.
//   - A host whose process is paused (SIGSTOP) neither reads, writes, dials nor accepts. Its kernel
//     still takes what arrives.
//   - A connection that is reset loses what was under way in it.
package memnet

import (
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Net is a network. The zero value is not ready; use New.
type Net struct {
	mu        sync.Mutex
	listeners map[string]*listener
	conns     map[*conn]struct{}
	cut       map[[2]string]bool // from, to
	refused   map[[2]string]int  // from, to: how many more dials
	narrow    map[[2]string]int  // from, to: the largest packet that gets through
	blocked   map[string]bool    // addresses that other hosts do not reach
	speed     map[string]int     // of a host's link, in bytes a second each way
	loss      map[string]int     // of the segments on a host's link, in percent
	received  map[string]uint64  // bytes that a host has read from others
	sent      map[string]uint64  // bytes that others have read from it
	owners    map[string]string  // the hosts of attached addresses
	unplugged map[string]bool    // interfaces
	paused    map[string]bool
	killed    map[string]int // how often each host was killed
	latency   func(from, to string) time.Duration
	wake      *sync.Cond // told of every change of the maps above
}

// New makes a network.
func New() *Net {
	n := &Net{listeners: map[string]*listener{}, conns: map[*conn]struct{}{}, cut: map[[2]string]bool{},
		refused: map[[2]string]int{}, narrow: map[[2]string]int{}, blocked: map[string]bool{}, speed: map[string]int{},
		loss: map[string]int{}, received: map[string]uint64{}, sent: map[string]uint64{},
		owners: map[string]string{}, unplugged: map[string]bool{}, paused: map[string]bool{}, killed: map[string]int{}}
	n.wake = sync.NewCond(&n.mu)
	n.latency = func(string, string) time.Duration { return 50 * time.Microsecond }
	return n
}

// changed wakes all who wait, since the network or its hosts have changed. mu is held.
func (n *Net) changed() {
	n.wake.Broadcast()
	for _, l := range n.listeners {
		l.wake.Broadcast()
	}
	for c := range n.conns {
		c.wake.Broadcast()
	}
}

// Carried returns the bytes that have crossed a host's link.
func (n *Net) Carried(host string) (in, out uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.received[host], n.sent[host]
}

func hostOf(addr string) string {
	h, _, _ := strings.Cut(addr, ":")
	return h
}

// Host is one host's view of the network, until the host is killed.
type Host struct {
	n    *Net
	name string
	life int
}

// Host returns the view of the host with this name; its addresses are name:port.
func (n *Net) Host(name string) *Host {
	n.mu.Lock()
	defer n.mu.Unlock()
	return &Host{n, name, n.killed[name]}
}

// dead says whether the host was killed after h was made. mu is held.
func (h *Host) dead() bool { return h.n.killed[h.name] != h.life }

// Listen listens on an address of this host.
func (h *Host) Listen(addr string) (net.Listener, error) {
	h.n.mu.Lock()
	defer h.n.mu.Unlock()
	if h.dead() {
		return nil, fmt.Errorf("listen on %s: %w", addr, syscall.ENETDOWN)
	}
	if net.ParseIP(hostOf(addr)) != nil && hostOf(addr) != h.name && h.n.hostAt(addr) != h.name {
		return nil, fmt.Errorf("listen on %s: %w", addr, syscall.EADDRNOTAVAIL)
	}
	if h.n.listeners[addr] != nil {
		return nil, fmt.Errorf("listen on %s: %w", addr, syscall.EADDRINUSE)
	}
	l := &listener{n: h.n, addr: addr, wake: sync.NewCond(&h.n.mu)}
	h.n.listeners[addr] = l
	return l, nil
}

// Dial connects to an address.
func (h *Host) Dial(addr string, timeout time.Duration) (net.Conn, error) {
	n := h.n
	deadline := time.Now().Add(timeout)
	n.mu.Lock()
	to, there := n.hostAt(addr), hostOf(addr)
	here := n.source(h.name, there)
	lat := n.latency(h.name, to)
	n.mu.Unlock()
	time.Sleep(lat)
	n.mu.Lock()
	defer n.mu.Unlock()
	for !h.dead() && (here == "" || n.stopped(here, there) || n.stopped(there, here) || n.blocked[addr] && to != h.name || n.paused[h.name]) {
		if !n.waitUntil(n.wake, deadline) {
			return nil, fmt.Errorf("dial %s: %w", addr, os.ErrDeadlineExceeded)
		}
	}
	if h.dead() {
		return nil, fmt.Errorf("dial %s: %w", addr, syscall.ENETDOWN)
	}
	l := n.listeners[addr]
	if left := n.refused[[2]string{h.name, to}]; left > 0 {
		n.refused[[2]string{h.name, to}] = left - 1
		l = nil
	}
	if l == nil {
		return nil, fmt.Errorf("dial %s: %w", addr, syscall.ECONNREFUSED)
	}
	a := &conn{n: n, host: h.name, peerHost: to, local: here + ":0", remote: addr}
	b := &conn{n: n, host: to, peerHost: h.name, local: addr, remote: here + ":0"}
	a.peer, b.peer = b, a
	a.wake, b.wake = sync.NewCond(&n.mu), sync.NewCond(&n.mu)
	n.conns[a], n.conns[b] = struct{}{}, struct{}{}
	l.queue = append(l.queue, b)
	l.wake.Broadcast()
	return a, nil
}

// waitUntil waits for a change, at most until t; false: t has come. mu is held.
func (n *Net) waitUntil(wake *sync.Cond, t time.Time) bool {
	if !t.IsZero() {
		d := time.Until(t)
		if d <= 0 {
			return false
		}
		timer := time.AfterFunc(d, func() {
			n.mu.Lock()
			wake.Broadcast()
			n.mu.Unlock()
		})
		defer timer.Stop()
	}
	wake.Wait()
	return true
}

type listener struct {
	n      *Net
	addr   string
	wake   *sync.Cond // of this listener alone, since there may be hundreds of hosts
	queue  []*conn
	closed bool
}

func (l *listener) Accept() (net.Conn, error) {
	l.n.mu.Lock()
	defer l.n.mu.Unlock()
	for len(l.queue) == 0 || l.n.paused[l.n.hostAt(l.addr)] {
		if l.closed {
			return nil, net.ErrClosed
		}
		l.wake.Wait()
	}
	c := l.queue[0]
	l.queue = l.queue[1:]
	return c, nil
}

func (l *listener) Close() error {
	l.n.mu.Lock()
	defer l.n.mu.Unlock()
	if !l.closed {
		l.closed = true
		if l.n.listeners[l.addr] == l {
			delete(l.n.listeners, l.addr)
		}
		l.wake.Broadcast()
	}
	return nil
}

func (l *listener) Addr() net.Addr { return addr(l.addr) }

type addr string

func (a addr) Network() string { return "mem" }
func (a addr) String() string  { return string(a) }
