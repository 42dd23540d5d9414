package wire

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// The first four bytes of a connection to a node's port say what it is for. HTTP is told by its
// methods.
const (
	PrefaceFrames = "SDF1" // frames follow
	PrefaceRaft   = "SDR1" // raft's own protocol follows
)

// Sheepdog stands for the protocol of the original Sheepdog in Mux.Listen. That protocol has no
// preface. Its first byte is a version, up to sheepdogVersionMax, and is not consumed.
const (
	Sheepdog           = "sheepdog"
	sheepdogVersionMax = 0x0a
)

// helloDeadline bounds how long a connection may take to say what it is for.
const helloDeadline = 10 * time.Second

// Gate guards the port of a Mux.
type Gate interface {
	// Handshake answers a connection that begins with TLS, and returns the connection within. After
	// nil, the Mux closes nc.
	Handshake(nc net.Conn) net.Conn
	// Admit says whether a connection may go on to the listener of preface.
	Admit(nc net.Conn, preface string) bool
}

// Mux shares one port among protocols.
type Mux struct {
	Gate Gate    // nil: no TLS, and all are let in; set before Serve
	Tag  NodeTag // of the node, for greetings; set before Serve

	l     net.Listener
	added []net.Listener
	mu    sync.Mutex
	subs  map[string]*subListener
	done  chan struct{}

	serving chan struct{} // closed by Serve
}

// NewMux serves l once Serve runs.
func NewMux(l net.Listener) *Mux {
	return &Mux{l: l, subs: map[string]*subListener{}, done: make(chan struct{}), serving: make(chan struct{})}
}

// Listen returns the listener of connections that begin with preface, which is consumed; preface ""
// means every other, whose bytes are all still there. To be called before Serve.
func (m *Mux) Listen(preface string) net.Listener {
	s := &subListener{m: m, conns: make(chan net.Conn), closed: make(chan struct{})}
	m.subs[preface] = s
	return s
}

// Serve accepts until the listener is closed.
func (m *Mux) Serve() error {
	close(m.serving)
	return m.accept(m.l)
}

// Add serves another listener in the same way, once Serve runs and until Close.
func (m *Mux) Add(l net.Listener) {
	m.mu.Lock()
	defer m.mu.Unlock()
	select {
	case <-m.done:
		l.Close()
	default:
		m.added = append(m.added, l)
		go func() {
			select {
			case <-m.serving:
				m.accept(l)
			case <-m.done:
			}
		}()
	}
}

func (m *Mux) accept(l net.Listener) error {
	for {
		nc, err := l.Accept()
		if err != nil {
			if errors.Is(err, net.ErrClosed) {
				return nil
			}
			var ne net.Error
			if errors.As(err, &ne) { // out of descriptors, a reset before accept: the next may do
				time.Sleep(10 * time.Millisecond)
				continue
			}
			return fmt.Errorf("accept on %s: %w", l.Addr(), err)
		}
		go m.hello(nc)
	}
}

// hello reads the preface and hands the connection over.
func (m *Mux) hello(nc net.Conn) {
	nc.SetDeadline(time.Now().Add(helloDeadline))
	nc, preface, ok := m.open(nc)
	nc.SetDeadline(time.Time{})
	s := m.subs[preface]
	if !ok || s == nil || m.Gate != nil && !m.Gate.Admit(nc, preface) {
		nc.Close()
		return
	}
	select {
	case s.conns <- nc:
	case <-s.closed:
		nc.Close()
	case <-m.done:
		nc.Close()
	}
}

// open finds out what a connection is for. If it begins with TLS, the preface comes within.
func (m *Mux) open(nc net.Conn) (_ net.Conn, preface string, ok bool) {
	var first [4]byte
	_, err := io.ReadFull(nc, first[:])
	if err == nil && string(first[:]) == PrefaceGreeting {
		if err = answerGreeting(nc, m.Tag); err == nil {
			_, err = io.ReadFull(nc, first[:])
		}
	}
	if err == nil && first[0] == tlsHandshake && m.Gate != nil {
		inner := m.Gate.Handshake(&prefixed{Conn: nc, rest: first[:]})
		if inner == nil {
			return nc, "", false
		}
		nc = inner
		_, err = io.ReadFull(nc, first[:])
	}
	switch {
	case err != nil:
		return nc, "", false
	case m.subs[string(first[:])] != nil:
		return nc, string(first[:]), true
	case m.subs[Sheepdog] != nil && first[0] <= sheepdogVersionMax:
		preface = Sheepdog
	}
	return &prefixed{Conn: nc, rest: first[:]}, preface, true
}

// Close stops accepting and ends all listeners.
func (m *Mux) Close() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	select {
	case <-m.done:
		return nil
	default:
	}
	close(m.done)
	for _, l := range m.added {
		l.Close()
	}
	return m.l.Close()
}

type subListener struct {
	m      *Mux
	conns  chan net.Conn
	once   sync.Once
	closed chan struct{}
}

func (s *subListener) Accept() (net.Conn, error) {
	select {
	case nc := <-s.conns:
		return nc, nil
	case <-s.closed:
		return nil, net.ErrClosed
	case <-s.m.done:
		return nil, net.ErrClosed
	}
}

// Close ends this listener; the port and the others go on.
func (s *subListener) Close() error {
	s.once.Do(func() { close(s.closed) })
	return nil
}

func (s *subListener) Addr() net.Addr { return s.m.l.Addr() }

// prefixed gives back bytes that were read ahead.
type prefixed struct {
	net.Conn
	rest []byte
}

// NetConn is the connection as it was accepted.
func (p *prefixed) NetConn() net.Conn { return p.Conn }

func (p *prefixed) Read(b []byte) (int, error) {
	if len(p.rest) > 0 {
		n := copy(b, p.rest)
		p.rest = p.rest[n:]
		return n, nil
	}
	return p.Conn.Read(b)
}

// Network is how a node reaches others: TCP, or memory in a simulation.
type Network interface {
	Dial(addr string, timeout time.Duration) (net.Conn, error)
	Listen(addr string) (net.Listener, error)
}

// TCP is the Network of the real world. From, if set, is the local address that connections come
// from.
type TCP struct{ From string }

// Dial resolves a name as Resolve does. Among several addresses it takes one whose process reacts.
func (t TCP) Dial(addr string, timeout time.Duration) (net.Conn, error) {
	if NameOf(addr) != "" {
		return t.dialName(addr, timeout)
	}
	return t.connect(context.Background(), addr, timeout)
}

func (t TCP) connect(ctx context.Context, addr string, timeout time.Duration) (net.Conn, error) {
	d := net.Dialer{Timeout: timeout, KeepAlive: 5 * time.Second, Control: endUnacknowledged}
	if t.From != "" {
		d.LocalAddr = &net.TCPAddr{IP: net.ParseIP(t.From)}
	}
	return d.DialContext(ctx, "tcp", addr)
}

// unacknowledgedMax is for how long a machine may leave what was sent to it without a sign: the
// kernel alone would wait for a quarter of an hour.
const unacknowledgedMax = 10 * time.Second

func endUnacknowledged(_, _ string, c syscall.RawConn) error {
	var err error
	if e := c.Control(func(fd uintptr) {
		err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(unacknowledgedMax.Milliseconds()))
	}); e != nil {
		return e
	}
	return err
}

func (t TCP) Listen(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }

// DialFrames opens a connection for frames. Start it.
func DialFrames(n Network, addr string, timeout time.Duration, h Handler) (*Conn, error) {
	nc, err := n.Dial(addr, timeout)
	if err != nil {
		return nil, err
	}
	if _, err := nc.Write([]byte(PrefaceFrames)); err != nil {
		nc.Close()
		return nil, err
	}
	return NewConn(nc, h), nil
}
