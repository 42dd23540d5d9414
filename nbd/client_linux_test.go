package nbd

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"sync"
	"testing"
)

// greeter remembers who opened an export.
type greeter struct {
	*MemBackend
	mu      sync.Mutex
	clients []string
}

func (g *greeter) Open(ctx context.Context, name string) (Device, ExportInfo, error) {
	p, _ := PeerFromContext(ctx)
	g.mu.Lock()
	g.clients = append(g.clients, p.Client())
	g.mu.Unlock()
	return g.MemBackend.Open(ctx, name)
}

// TestClientIsAProcess: all connections of one process are one client, by whatever socket of this
// machine, and another process is another.
func TestClientIsAProcess(t *testing.T) {
	if _, err := exec.LookPath("nbdcopy"); err != nil {
		t.Skip("nbdcopy is not installed")
	}
	disk := NewMemBackend()
	disk.Add(ExportInfo{Name: "d", Size: 1 << 20, MultiConn: true})
	g := &greeter{MemBackend: disk}
	s, err := NewServer(Config{}, g)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	var uris []string
	for _, at := range []string{"127.0.0.1:0", "[::1]:0", ":0"} { // the last speaks IPv4 by a socket of IPv6
		l, err := net.Listen("tcp", at)
		if err != nil {
			t.Log(err) // a machine without IPv6
			continue
		}
		go s.Serve(l)
		if host, port, _ := net.SplitHostPort(l.Addr().String()); host == "::" {
			uris = append(uris, "nbd://127.0.0.1:"+port+"/d")
		} else {
			uris = append(uris, "nbd://"+l.Addr().String()+"/d")
		}
	}
	path := t.TempDir() + "/s"
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	go s.Serve(l)
	for _, uri := range append(uris, "nbd+unix:///d?socket="+path) {
		g.mu.Lock()
		g.clients = nil
		g.mu.Unlock()
		cmd := exec.Command("nbdcopy", "--connections=2", uri, "null:")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", uri, err, out)
		}
		g.mu.Lock()
		want := fmt.Sprint("process ", cmd.Process.Pid)
		if len(g.clients) < 2 || slices.ContainsFunc(g.clients, func(c string) bool { return c != want }) {
			t.Errorf("%s: %q are the clients, and not %q alone", uri, g.clients, want)
		}
		g.mu.Unlock()
	}
}

// TestClientElsewhere: what is known of another machine's program is its address, and its
// certificate.
func TestClientElsewhere(t *testing.T) {
	web := &x509.Certificate{Subject: pkix.Name{CommonName: "web1"}}
	verified := &tls.ConnectionState{PeerCertificates: []*x509.Certificate{web}, VerifiedChains: [][]*x509.Certificate{{web}}}
	far, near := &net.TCPAddr{IP: net.IPv4(10, 0, 0, 7), Port: 5555}, &net.UnixAddr{Net: "unix"}
	for _, c := range []struct {
		peer Peer
		want string
	}{
		{Peer{Addr: far}, "10.0.0.7"},
		{Peer{Addr: far, TLS: verified}, "web1 at 10.0.0.7"},
		{Peer{Addr: far, TLS: &tls.ConnectionState{PeerCertificates: verified.PeerCertificates}}, "10.0.0.7"},
		{Peer{Addr: near}, "local"},
		{Peer{}, "local"},
	} {
		if got := c.peer.Client(); got != c.want {
			t.Errorf("%v: %q, not %q", c.peer.Addr, got, c.want)
		}
	}
}

func BenchmarkClient(b *testing.B) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	defer l.Close()
	out, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		b.Fatal(err)
	}
	defer out.Close()
	in, err := l.Accept()
	if err != nil {
		b.Fatal(err)
	}
	defer in.Close()
	p := Peer{Addr: in.RemoteAddr(), conn: in}
	if want := fmt.Sprint("process ", os.Getpid()); p.Client() != want {
		b.Fatalf("%q, not %q", p.Client(), want)
	}
	for b.Loop() {
		p.Client()
	}
}
