package trust

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"os"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/pki"
)

// serveLocal serves the node's local socket, and returns the listener of its frames.
func (n *testNode) serveLocal(l net.Listener) net.Listener {
	mux := wire.NewMux(l)
	mux.Gate = n.LocalGate()
	frames := mux.Listen(wire.PrefaceFrames)
	mux.Listen("")
	go mux.Serve()
	n.r.t.Cleanup(func() { mux.Close() })
	return frames
}

func (n *testNode) alice() *Dialer {
	cert := signed(n.held.Load().authority, pki.Template("alice", year, x509.ExtKeyUsageClientAuth))
	return NewDialer(DialerConfig{Authority: n.Authority(), Certificate: cert})
}

// openFrames returns both ends of a client's connection for frames.
func (n *testNode) openFrames(d *Dialer, frames net.Listener) (client, server net.Conn) {
	client = must(wire.PreferLocal(d).Dial(n.cfg.Addr, time.Minute))
	must(io.WriteString(client, wire.PrefaceFrames))
	server = must(frames.Accept())
	n.r.t.Cleanup(func() { client.Close(); server.Close() })
	return client, server
}

func TestLocalSocketKeepsTheClientsIdentity(t *testing.T) {
	a := onLoopback(t)
	frames := a.serveLocal(must(a.ListenLocal()))
	root := NewDialer(DialerConfig{})
	a.sees(root, http) // it gets its certificate
	anonymous := NewDialer(DialerConfig{Authority: a.Authority()})
	for d, name := range map[*Dialer]string{a.alice(): "alice", anonymous: "nobody", root: "root on node a"} {
		client, server := a.openFrames(d, frames)
		says(t, a.Identify(server), name)
		must(io.WriteString(client, "plain"))
		got := make([]byte, 5)
		must(io.ReadFull(server.(*wire.LocalConn).UnixConn, got))
		says(t, string(got), "plain")
	}
}

func TestLocalConnectionEndsWithItsNodesRemoval(t *testing.T) {
	a := onLoopback(t)
	d := a.alice()
	client, _ := a.openFrames(d, a.serveLocal(must(a.ListenLocal())))
	removed := *a.Trust()
	removed.Keys = []state.NodeKey{{UUID: "a", Key: a.ownKey().Key, Removed: true}}
	d.trust = &removed
	if d.judge(d.open.all()...); !client.(*wire.LocalConn).Closed() || d.DialLocal(a.cfg.Addr, time.Minute) != nil {
		t.Error("the client still talks to a removed node")
	}
}

// A node accepts every handshake, so the client would never get to ask for a new certificate.
func TestOutdatedCertificateOfRootIsRenewedFirst(t *testing.T) {
	a := onLoopback(t)
	frames := a.serveLocal(must(a.ListenLocal()))
	root := NewDialer(DialerConfig{})
	a.sees(root, http)
	root.spare = true
	if root.DialLocal(a.cfg.Addr, time.Minute) != nil {
		t.Fatal("the client uses a saved certificate without asking its node")
	}
	a.sees(root, http)
	_, server := a.openFrames(root, frames)
	says(t, a.Identify(server), "root on node a")
}

func TestLocalSocketTakesOnlyFramesAfterItsOwnHandshake(t *testing.T) {
	a := onLoopback(t)
	a.serveLocal(must(a.ListenLocal()))
	socket := func() net.Conn { return must(net.DialUnix("unix", nil, localSocket(a.cfg.Addr))) }
	asForTCP := socket()
	must(0, tls.Client(asForTCP, a.alice().TLSConfig()).Handshake())
	for name, c := range map[string]struct {
		nc      net.Conn
		preface string
	}{
		"no handshake":           {socket(), wire.PrefaceFrames},
		"HTTP without one":       {socket(), http},
		"a handshake as for TCP": {asForTCP, wire.PrefaceFrames},
		"HTTP after its own":     {a.alice().DialLocal(a.cfg.Addr, time.Minute), http},
	} {
		c.nc.SetDeadline(time.Now().Add(time.Minute))
		io.WriteString(c.nc, c.preface)
		if n, err := c.nc.Read(make([]byte, 1)); n > 0 || os.IsTimeout(err) {
			t.Errorf("%s: the connection was not closed: %v", name, err)
		}
		c.nc.Close()
	}
	cfg := a.alice().TLSConfig()
	cfg.NextProtos = []string{localProtocol}
	if c, err := tls.Dial("tcp", a.cfg.Addr, cfg); err == nil {
		c.Close()
		t.Error("the port agrees to continue without TLS")
	}
}

func TestAnyDoubtMeansTLSOverTCP(t *testing.T) {
	for name, listen := range map[string]func(t *testing.T, a *testNode){
		"no socket, as with an older node": func(*testing.T, *testNode) {},
		"another cluster's node": func(t *testing.T, a *testNode) {
			onLoopback(t).serveLocal(must(a.ListenLocal()))
		},
		"another node of the cluster, by a relay": func(t *testing.T, a *testNode) {
			b := (&testNode{r: a.r, name: "b", cutOff: true}).start("127.0.0.1:0")
			must(b.Join(t.Context(), a.token()))
			b.serveLocal(must(a.ListenLocal()))
		},
		"another user listens": func(t *testing.T, a *testNode) {
			if os.Geteuid() != 0 {
				t.Skip("needs root")
			}
			l := make(chan net.Listener)
			go func() {
				runtime.LockOSThread() // the thread ends with this goroutine
				syscall.RawSyscall(syscall.SYS_SETRESUID, 0, 1, 0)
				defer syscall.RawSyscall(syscall.SYS_SETRESUID, 0, 0, 0)
				l <- must(a.ListenLocal())
			}()
			a.serveLocal(<-l)
		},
	} {
		t.Run(name, func(t *testing.T) {
			a := onLoopback(t)
			listen(t, a)
			nc := must(wire.PreferLocal(a.alice()).Dial(a.cfg.Addr, time.Minute))
			defer nc.Close()
			if _, secure := nc.(*wire.TLSConn); !secure || nc.RemoteAddr().Network() != "tcp" {
				t.Errorf("the connection is a %T", nc)
			}
		})
	}
}
