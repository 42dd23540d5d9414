package direct

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"log/slog"
	"maps"
	"net"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/internal/app/claim"
	"github.com/sheepdog-go/sheepdog/nbd"
)

var quiet = slog.New(slog.DiscardHandler)

// machine is a node, and what sheep-nbd knows of it.
type machine struct {
	*nbd.MemBackend
	node                      Node
	unfit, denied, kept, disc atomic.Bool
	closed, ended, expected   atomic.Int32
	hung                      atomic.Pointer[chan struct{}]
	ending                    atomic.Value // of the last link
}

func (m *machine) Choose() (Node, error) {
	if err := m.Serves(m.node); err != nil {
		return Node{}, err
	}
	return m.node, nil
}

func (m *machine) Serves(Node) error {
	if m.unfit.Load() {
		return errors.New("unfit")
	}
	return nil
}

func (m *machine) Allowed() error {
	if hung := m.hung.Load(); hung != nil {
		<-*hung
	}
	if m.denied.Load() {
		return errors.New("denied")
	}
	return nil
}

func (m *machine) Offer(Node) (Offer, func())                  { return Offer{}, func() {} }
func (*machine) Observe(nbd.Op, uint64, time.Duration, uint32) {}
func (m *machine) Ticket() claim.Ticket                        { return claim.Ticket{} }
func (m *machine) Opened(claim.Receipt) error                  { return nil }
func (m *machine) End(bool) bool                               { return false }
func (m *machine) Changes(bool)                                {}
func (m *machine) Recall()                                     { m.expected.Add(1) }
func (m *machine) left() bool                                  { return m.ending.Load().(func() bool)() }
func (m *machine) Close(context.Context)                       { m.closed.Add(1) }

func (m *machine) Lend(net.Conn) (Loan, error) {
	if m.kept.Load() {
		return nil, errors.New("kept")
	}
	return m, nil
}

func (m *machine) Borrow(ctx context.Context, name string, _ claim.Ticket) (nbd.Device, claim.Receipt, error) {
	d, info, err := m.Open(ctx, name)
	return d, claim.Receipt{Info: info}, err
}

func start(t *testing.T, returnAfter time.Duration) (*machine, *Server, *Router) {
	t.Parallel()
	m := &machine{MemBackend: nbd.NewMemBackend(), node: Node{rand.Text(), 1}}
	s, err := Listen(m.node.UUID, func(_ Offer, ending func() bool) (Export, error) {
		m.ending.Store(ending)
		return m, nil
	}, quiet)
	if err != nil {
		t.Fatal(err)
	}
	r := NewRouter(m, returnAfter, quiet)
	t.Cleanup(func() {
		r.Close()
		s.Shutdown(context.Background())
	})
	return m, s, r
}

func pair(t testing.TB, kind int) (a, b *net.UnixConn) {
	fds, err := unix.Socketpair(unix.AF_UNIX, kind|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	var ends [2]*net.UnixConn
	for i, fd := range fds {
		f := os.NewFile(uintptr(fd), "pair")
		defer f.Close()
		c, err := net.FileConn(f)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		ends[i] = c.(*net.UnixConn)
	}
	return ends[0], ends[1]
}

// connect returns a client that the node has greeted, or nil if its connection was not passed.
func (m *machine) connect(t *testing.T, r *Router) net.Conn {
	t.Helper()
	client, server := pair(t, unix.SOCK_STREAM)
	if !r.Pass(server, func(disc bool) { m.disc.Store(disc); m.ended.Add(1) }) {
		return nil
	}
	client.SetDeadline(time.Now().Add(8 * time.Second)) // less than the handshake's limit
	if _, err := io.ReadFull(client, make([]byte, 18)); err != nil {
		t.Fatal(err)
	}
	return client
}

func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for range 10_000 {
		if ok() {
			return
		}
		time.Sleep(time.Millisecond)
	}
	t.Fatal("not in time: " + what)
}

func TestNodeReportsTheEndOfAConnection(t *testing.T) {
	m, _, r := start(t, time.Hour)
	m.connect(t, r).Close()
	eventually(t, "the duplicate is closed", func() bool { return m.ended.Load() == 1 })
	client := m.connect(t, r)
	r.CloseRead()
	if _, err := io.ReadAll(client); err != nil || m.left() {
		t.Errorf("%v; the link has ended: %v", err, m.left())
	}
}

func TestNodeReportsADisc(t *testing.T) {
	m, _, r := start(t, time.Hour)
	m.Add(nbd.ExportInfo{Size: 512})
	open := "\x00\x00\x00\x03IHAVEOPT\x00\x00\x00\x01\x00\x00\x00\x00" // the client's flags, and EXPORT_NAME
	disc := "\x25\x60\x95\x13\x00\x00\x00\x02" + string(make([]byte, 20))
	for i, last := range []string{disc, ""} {
		client := m.connect(t, r)
		io.WriteString(client, open)
		if _, err := io.ReadFull(client, make([]byte, 10)); err != nil {
			t.Fatal(err)
		}
		io.WriteString(client, last)
		client.Close()
		eventually(t, "the connection ends", func() bool { return int(m.ended.Load()) == i+1 })
		if m.disc.Load() != (last == disc) {
			t.Errorf("after %q, a DISC is reported: %v", last, m.disc.Load())
		}
	}
}

func TestDC1ClientIsDisconnectedFromAFailedNode(t *testing.T) {
	for name, fail := range map[string]func(*testing.T, *machine, *Server, *Router){
		"stops":  func(_ *testing.T, _ *machine, s *Server, _ *Router) { s.Shutdown(context.Background()) },
		"denies": func(_ *testing.T, m *machine, _ *Server, _ *Router) { m.denied.Store(true) },
		"is out of service": func(_ *testing.T, m *machine, _ *Server, r *Router) {
			m.unfit.Store(true)
			r.look(true)
			m.unfit.Store(false)
		},
		"hangs": func(t *testing.T, m *machine, _ *Server, _ *Router) {
			hung := make(chan struct{})
			m.hung.Store(&hung)
			t.Cleanup(func() { close(hung) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			m, s, r := start(t, time.Hour)
			client := m.connect(t, r)
			fail(t, m, s, r)
			if _, err := io.ReadAll(client); err != nil {
				t.Fatal(err)
			}
			if m.connect(t, r) != nil || r.look(true) || m.ended.Load() != 1 {
				t.Errorf("the next connection goes to the node, or the first has ended %d times", m.ended.Load())
			}
			if m.expected.Load() != 1 {
				t.Error("the client is not expected back")
			}
		})
	}
}

func TestDC5ConnectionsReturnTogetherAndLate(t *testing.T) {
	m, _, r := start(t, time.Hour)
	m.unfit.Store(true)
	if m.connect(t, r) != nil {
		t.Fatal("a node that is unfit got a connection")
	}
	if m.unfit.Store(false); r.look(true) {
		t.Fatal("connections return at once")
	}
	r.notBefore = time.Time{}
	if m.connect(t, r) != nil || r.look(false) || !r.look(true) {
		t.Fatal("the connections were divided, return while idle, or do not return")
	}
	var ended atomic.Bool
	here := slices.Collect(maps.Keys(r.here))
	time.AfterFunc(20*time.Millisecond, func() {
		r.Closed(here[0])
		ended.Store(true)
		r.Closed(here[1])
	})
	if m.connect(t, r) == nil || !ended.Load() {
		t.Error("a connection did not return, or did so while another was here")
	}
	r.Close()
	eventually(t, "the node closes its export", func() bool { return m.left() && m.closed.Load() == 1 })
}

func TestDC6ClientStaysIfItsVDICannotBeLent(t *testing.T) {
	m, _, r := start(t, time.Hour)
	if m.kept.Store(true); m.connect(t, r) != nil {
		t.Fatal("the connection was passed without a loan")
	}
	if m.kept.Store(false); r.look(true) {
		t.Error("it is recalled at once")
	}
}

func TestDC7PlainClientIsNeverMoved(t *testing.T) {
	m, _, r := start(t, 0)
	guest := m.connect(t, r)
	_, plain := pair(t, unix.SOCK_STREAM)
	r.keep(plain)
	if _, err := io.ReadAll(guest); err != nil || m.expected.Load() != 1 {
		t.Fatalf("the guest was not taken back, or is not expected: %v", err)
	}
	if m.connect(t, r) != nil || r.look(true) {
		t.Fatal("connections go to the node beside a plain one")
	}
	if r.Closed(plain); !r.look(true) {
		t.Error("the guest does not return after it")
	}
}

// A guest often starts just after qemu-img has filled its disk.
func TestDC7PlainClientAloneCausesNoDelay(t *testing.T) {
	m, _, r := start(t, time.Hour)
	m.connect(t, r).Close()
	eventually(t, "the link is idle", func() bool { return m.ended.Load() == 1 })
	_, plain := pair(t, unix.SOCK_STREAM)
	if r.keep(plain); r.look(true) {
		t.Fatal("a plain client is recalled")
	}
	if r.Closed(plain); m.connect(t, r) == nil {
		t.Error("the next connection does not go to the node")
	}
}

// The node's goroutines may see the end of a connection before that of its link.
func TestDC8LinkEndsBeforeItsConnections(t *testing.T) {
	m, _, _ := start(t, 0)
	for range 100 {
		r := NewRouter(m, 0, quiet)
		client := m.connect(t, r)
		if m.left() {
			t.Fatal("a new link is ending")
		}
		if r.Close(); !m.left() {
			t.Fatal("the node would take the client for gone")
		}
		client.Close()
	}
}

func TestDC4OnlyRootAndTheSameUserAreTrusted(t *testing.T) {
	if checkUser(0, 1000) != nil || checkUser(1000, 1000) != nil || checkUser(1000, 0) == nil || checkUser(1000, 1001) == nil {
		t.Error("wrong users are trusted")
	}
}

func FuzzOffer(f *testing.F) {
	for _, seed := range []string{`{"offer":{"version":2,"target":"vm1"}}`, `{"offer":{"version":3}}`, `{"conn":1}`, `[`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, packet []byte) {
		ours, theirs := pair(t, unix.SOCK_SEQPACKET)
		theirs.Write(packet[:min(len(packet), noteMax)])
		theirs.Close()
		s := &Server{open: func(Offer, func() bool) (Export, error) { return nil, nil }}
		if offer, _, err := s.welcome(&wire{UnixConn: ours, buffer: make([]byte, noteMax)}, nil); err == nil && offer.Version != version {
			t.Errorf("accepted %+v", offer)
		}
	})
}
