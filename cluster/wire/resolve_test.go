package wire

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func ips(texts ...string) (list []netip.Addr) {
	for _, text := range texts {
		list = append(list, netip.MustParseAddr(text))
	}
	return list
}

// nameServer gives every name the same answer, after a delay.
type nameServer struct {
	delay time.Duration
	addrs []netip.Addr
	err   error
}

func (s *nameServer) install(t *testing.T) {
	was := names
	t.Cleanup(func() { names = was })
	names = newNameTable(func(context.Context, string) ([]netip.Addr, error) {
		time.Sleep(s.delay)
		return s.addrs, s.err
	})
}

func TestResolveWhileDNSIsInTrouble(t *testing.T) {
	old, fresh := ips("10.0.0.1"), ips("10.0.0.2")
	healthy := nameServer{delay: time.Millisecond, addrs: fresh}
	slow := nameServer{delay: 5 * time.Second, addrs: fresh}
	dead := nameServer{delay: 10 * time.Second, err: &net.DNSError{IsTimeout: true}}
	denying := nameServer{delay: time.Millisecond, err: &net.DNSError{IsNotFound: true}}
	for _, c := range []struct {
		name    string
		server  nameServer
		known   bool
		resolve func(context.Context, string) ([]netip.Addr, error)
		want    []netip.Addr
		takes   time.Duration
		next    []netip.Addr // when the lookup has ended
	}{
		{"a new name", healthy, false, Resolve, fresh, time.Millisecond, fresh},
		{"a name has moved", healthy, true, Resolve, fresh, time.Millisecond, fresh},
		{"slow, a new name", slow, false, Resolve, fresh, slow.delay, fresh},
		{"slow", slow, true, Resolve, old, lookupPatience, fresh},
		{"slow, for a listener", slow, true, ResolveFresh, fresh, slow.delay, fresh},
		{"dead, a new name", dead, false, Resolve, nil, dead.delay, nil},
		{"dead", dead, true, Resolve, old, lookupPatience, old},
		{"dead, for a listener", dead, true, ResolveFresh, old, dead.delay, old},
		{"another server denies the name", denying, true, Resolve, old, time.Millisecond, old},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c.server.install(t)
				if c.known {
					Remember(Names{map[string][]netip.Addr{"a.test": old}})
				}
				began := time.Now()
				got, err := c.resolve(t.Context(), "a.test")
				if took := time.Since(began); !slices.Equal(got, c.want) || (err == nil) != (c.want != nil) || took != c.takes {
					t.Errorf("got %v, %v after %v; want %v after %v", got, err, took, c.want, c.takes)
				}
				time.Sleep(lookupMax)
				began = time.Now()
				got, _ = Resolve(t.Context(), "a.test")
				if took := time.Since(began); !slices.Equal(got, c.next) || got != nil && took > time.Millisecond {
					t.Errorf("later: got %v after %v; want %v at once", got, took, c.next)
				}
				time.Sleep(lookupMax)
			})
		})
	}
}

func TestOwnLookupsPrevail(t *testing.T) {
	(&nameServer{addrs: ips("10.0.0.1")}).install(t)
	Resolve(t.Context(), "a.test")
	Remember(Names{map[string][]netip.Addr{"a.test": ips("10.9.9.9"), "b.test": ips("10.0.0.2"), "c.test": {{}}}})
	if got := fmt.Sprint(Remembered().Hosts); got != "map[a.test:[10.0.0.1] b.test:[10.0.0.2]]" {
		t.Error(got)
	}
}

func TestDialOnceOutwaitsASlowLookup(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	(&nameServer{delay: 1200 * time.Millisecond, addrs: ips("127.0.0.1")}).install(t)
	_, err = TCP{}.Dial("a.test:"+port, 10*time.Millisecond)
	if op, ok := errors.AsType[*net.OpError](err); !ok || op.Op != "dial" || !Unanswered(err) {
		t.Fatalf("a dial within its limit: %v", err)
	}
	nc, err := DialOnce(t.Context(), TCP{}.Dial, "a.test:"+port, time.Second)
	if err != nil {
		t.Fatal(err)
	}
	nc.Close()
}

func TestDialANameOfSeveralNodes(t *testing.T) {
	const serves, frozen, ended = "127.0.0.2", "127.0.0.3", "127.0.0.4"
	l, err := net.Listen("tcp", serves+":0")
	if err != nil {
		t.Fatal(err)
	}
	mux := NewMux(l)
	defer mux.Close()
	go mux.Serve()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	idle, err := net.Listen("tcp", frozen+":"+port) // only its kernel accepts
	if err != nil {
		t.Fatal(err)
	}
	defer idle.Close()
	for _, c := range []struct {
		addrs   []string
		timeout time.Duration
		want    string // "": the dial is refused
	}{
		{[]string{serves, frozen}, time.Minute, serves},
		{[]string{ended, serves}, time.Minute, serves},
		{[]string{frozen, ended, serves}, time.Minute, serves},
		{[]string{ended, frozen}, 500 * time.Millisecond, frozen}, // it may be just busy
		{[]string{ended, "127.0.0.5"}, time.Minute, ""},
	} {
		(&nameServer{addrs: ips(c.addrs...)}).install(t)
		nc, err := TCP{}.Dial("nodes.test:"+port, c.timeout)
		if err != nil {
			if c.want != "" || !errors.Is(err, syscall.ECONNREFUSED) {
				t.Errorf("%v: %v", c.addrs, err)
			}
			continue
		}
		nc.Close()
		if got := nc.RemoteAddr().String(); got != c.want+":"+port {
			t.Errorf("%v: reached %s, want %q", c.addrs, got, c.want)
		}
		if next := names.answeredFirst("nodes.test", ips(c.addrs...))[0]; next.String() != c.want {
			t.Errorf("%v: the next dial begins with %v", c.addrs, next)
		}
	}
}

func TestMachines(t *testing.T) {
	new(nameServer).install(t)
	Remember(Names{map[string][]netip.Addr{"one": ips("::1", "127.0.0.1"), "two": ips("10.0.0.1", "fd00::1", "10.0.0.2")}})
	for addr, want := range map[string][]string{"one:7": nil, "two:7": {"10.0.0.1:7", "10.0.0.2:7"}, "unknown:7": nil, "10.0.0.1:7": nil} {
		if got := Machines(addr); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", addr, got, want)
		}
	}
}
