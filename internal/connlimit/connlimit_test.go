package connlimit

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// socket is an accepted connection on which nothing arrives.
type socket struct {
	net.Conn
	from   byte
	closed bool
}

func (s *socket) Close() error                          { s.closed = true; return nil }
func (s *socket) RemoteAddr() net.Addr                  { return &net.TCPAddr{IP: net.IPv4(10, 0, 0, s.from)} }
func (s *socket) LocalAddr() net.Addr                   { return &net.TCPAddr{IP: net.IPv4(10, 0, 0, 200), Port: 7000} }
func (s *socket) SyscallConn() (syscall.RawConn, error) { return raw{s: s}, nil }

type raw struct {
	syscall.RawConn
	s *socket
}

func (r raw) Control(func(uintptr)) error {
	if r.s.closed {
		return net.ErrClosed
	}
	return nil
}

func newTable() *Table {
	return New(Limits{Clients: 104, Handshakes: 8, RequestBytes: 8 << 20, Source: "--memory"}, slog.New(slog.DiscardHandler))
}

func (t *Table) arrive(from byte) (*socket, *Entry) {
	s := &socket{from: from}
	t.Arrive(s)
	return s, t.Find(s)
}

// fill connects until the user is refused.
func (t *Table) fill(user User) (admitted []*socket, _ *Refusal) {
	for {
		s, e := t.arrive(1)
		if r, refused := errors.AsType[*Refusal](e.Admit(NBD, user)); refused {
			s.Close()
			return admitted, r
		}
		admitted = append(admitted, s)
	}
}

func TestEachUserLeavesRoomForTheNext(t *testing.T) {
	table := newTable()
	acme, refusal := table.fill(Tenant("acme"))
	if len(acme) != 50 || refusal.Limit != LimitUser || !strings.Contains(refusal.Error(), "tenant acme has 50") {
		t.Fatalf("the first user got %d of 100, and then: %v", len(acme), refusal)
	}
	for i := 0; refusal.Limit != LimitNode; i++ {
		var got []*socket
		if got, refusal = table.fill(Tenant(fmt.Sprint(i))); i == 0 && len(got) != 25 {
			t.Errorf("the second user got %d", len(got))
		}
	}
	if got, _ := table.fill(User{Name: "user ann", Operator: true}); len(got) != 2 {
		t.Errorf("an operator got %d of the reserve of 4", len(got))
	}
	for _, s := range acme {
		s.Close()
	}
	if got, _ := table.fill(Tenant("acme")); len(got) != 24 {
		t.Errorf("after it closed its connections, the first user got %d of 48", len(got))
	}
	if s := table.Stats(); s.Open[NBD] != 76 || s.LargestUser != 25 || s.InHandshake != 0 || s.Refused[LimitNode] != 1 {
		t.Errorf("%+v", s)
	}
}

func TestAUserIsCrowdedBeyondHalfOfItsShare(t *testing.T) {
	table := newTable()
	acme, _ := table.fill(Tenant("acme"))
	for held := len(acme); held > 0; held-- {
		if crowded := table.Find(acme[0]).Crowded(); crowded != (held > 25) {
			t.Errorf("with %d of 50 connections, crowded is %v", held, crowded)
		}
		acme[held-1].Close()
	}
}

func TestIdleConnectionsMakeRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := newTable()
		acme, _ := table.fill(Tenant("acme"))
		table.Find(acme[3]).IdleAfter(time.Second)
		table.Find(acme[4]).IdleAfter(time.Second)
		table.Find(acme[4]).InUse()
		if got, _ := table.fill(Tenant("acme")); len(got) != 0 {
			t.Error("a connection was closed before it was idle")
		}
		time.Sleep(time.Second)
		if got, _ := table.fill(Tenant("acme")); len(got) != 1 || !acme[3].closed {
			t.Errorf("%d connections replaced the one that was idle", len(got))
		}
		table.Find(acme[5]).IdleAfter(0)
		if got, _ := table.fill(Tenant("bolt")); len(got) != 26 || !acme[5].closed {
			t.Errorf("a smaller user got %d connections, and not its 25 and the idle one", len(got))
		}
	})
}

func TestAFloodClosesOnlyItsOwnHandshakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := newTable()
		other, _ := table.arrive(2)
		talking, e := table.arrive(1)
		e.spoke = true
		node, e := table.arrive(1)
		e.Exempt()
		var last *socket
		for range 1000 {
			last, _ = table.arrive(1)
		}
		if s := table.Stats(); other.closed || talking.closed || node.closed || last.closed || s.InHandshake != 8 {
			t.Fatalf("closed: another address %v, a caller that talks %v, a node %v, the newest %v; %d are left",
				other.closed, talking.closed, node.closed, last.closed, s.InHandshake)
		}
		time.Sleep(2 * handshakeGrace)
		if table.arrive(1); !talking.closed {
			t.Error("a slow caller keeps its place")
		}
		time.Sleep(handshakeStale)
		if table.arrive(1); !other.closed {
			t.Error("a stale connection keeps its place")
		}
	})
}

func TestABurstLetsItsFirstCallersFinish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := newTable()
		for i := range 20 {
			s, e := table.arrive(1)
			if s.closed != (i >= 8) {
				t.Fatalf("caller %d was closed: %v", i, s.closed)
			}
			if e != nil {
				e.spoke = true
			}
		}
	})
}

func TestRefusedCallersMakeRoomAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := newTable()
		table.fill(Tenant("acme"))
		for range table.limits.Handshakes {
			_, e := table.arrive(1)
			if e.spoke = true; e.Admit(Frames, Tenant("acme")) == nil {
				t.Fatal("a user at its limit was admitted")
			}
		}
		if operator, _ := table.arrive(1); operator.closed {
			t.Error("refused connections keep another user of their address out")
		}
	})
}

func TestRealSockets(t *testing.T) {
	table := newTable()
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := table.Listen(inner)
	defer l.Close()
	client, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	nc, err := l.Accept()
	if _, bare := nc.(*net.TCPConn); !bare {
		t.Fatalf("accepted %T, %v", nc, err)
	}
	e := table.Find(nc)
	before := e.silent()
	client.Write([]byte("x"))
	nc.Read(make([]byte, 1))
	if !before || e.silent() {
		t.Errorf("silent before the first byte: %v, and after it: %v", before, e.silent())
	}
	if nc.Close(); table.Stats().InHandshake != 0 {
		t.Error("a closed connection still counts")
	}
}

func TestMemoryIsSharedLikeConnections(t *testing.T) {
	table := newTable()
	_, first := table.arrive(1)
	_, second := table.arrive(2)
	r := &Reader{From: strings.NewReader(strings.Repeat("x", 8<<20)), Account: first.Account()}
	n, err := io.Copy(io.Discard, r)
	if refusal, ok := errors.AsType[*Refusal](err); !ok || refusal.Limit != LimitMemory || n != 4<<20 {
		t.Errorf("the first account got %d bytes, and then: %v", n, err)
	}
	if err := second.Account().Take(4 << 20); err != nil {
		t.Error(err)
	}
	if _, third := table.arrive(3); !third.Account().Fits(smallBytes) || third.Account().Fits(smallBytes+1) {
		t.Error("with all memory taken, a new account must get just a small request")
	}
	if r.Release(); table.Stats().BytesHeld != 4<<20 {
		t.Errorf("%d bytes are held", table.Stats().BytesHeld)
	}
}

func TestWaitingRequestsLeaveRoom(t *testing.T) {
	_, entry := newTable().arrive(1)
	a, waiting := entry.Account(), 0
	const n = 64 << 10
	for a.Take(n) == nil && a.BeginWait(n) {
		waiting += n
	}
	a.Add(-n) // the last one goes back to its client
	if waiting != (8<<20)/5/n*n || !a.Fits(4<<20) {
		t.Errorf("%d bytes wait; another request of 4 MiB fits: %v", waiting, a.Fits(4<<20))
	}
	a.EndWait(n)
	if !a.BeginWait(n) {
		t.Error("a request that has ended keeps its place")
	}
}

func TestLimitsLeaveFilesAndMemory(t *testing.T) {
	for _, files := range []int{1024, 4096, 20000, 65536, 524288, 1 << 20} {
		for _, memory := range []int64{256 << 20, 4 << 30, 1 << 50} {
			l := For(uint64(files), memory)
			all := l.Clients + l.Handshakes
			if stores := 2 * min(files/3, storeFilesMax); all+stores+ownFiles > files || int64(all)*connectionBytes > memory/8 {
				t.Errorf("%d files and %d bytes: %+v", files, memory, l)
			}
		}
	}
}
