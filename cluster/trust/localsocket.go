package trust

import (
	"crypto/sha256"
	"crypto/tls"
	"encoding/hex"
	"io"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// Encryption is the largest cost of a large read from the node on the same machine, and protects
// nothing there (bench --secure cached-1m). So a client's frames take that node's local socket:
//
//	client ── unix socket; the kernel says who listens ──▶ node
//	       ◀──────── TLS handshake, for localProtocol ───▶
//	       ◀──────── one byte, unencrypted ───────────────
//	       ◀──────── preface and frames, unencrypted ────▶
//
// The byte keeps the client silent until TLS has stopped reading. docs/design/trust.md has the
// rules.

// localProtocol is part of what both ends sign. A client asks for it only of a listener that it
// trusts, so nobody can pass another connection's handshake on, and then continue in its place.
const localProtocol = "sheepdog-local/1"

// localSocket is in the abstract namespace, which belongs to a network namespace as addr does.
func localSocket(addr string) *net.UnixAddr {
	sum := sha256.Sum256([]byte(addr))
	return &net.UnixAddr{Net: "unix", Name: "@sheepdog/frames/" + hex.EncodeToString(sum[:16])}
}

// ListenLocal opens the node's local socket. Its Mux needs LocalGate.
func (m *Member) ListenLocal() (net.Listener, error) {
	return net.Listen("unix", localSocket(m.cfg.Addr).Name)
}

// LocalGate admits to the local socket only frames that follow a handshake. Every user of the
// machine can connect to it.
func (m *Member) LocalGate() wire.Gate { return localGate{m} }

type localGate struct{ m *Member }

func (g localGate) Handshake(nc net.Conn) net.Conn {
	socket, ok := beneath[*net.UnixConn](nc)
	cfg, err := g.m.serverConfig(localProtocol)
	if !ok || err != nil {
		return nil
	}
	c := tls.Server(nc, cfg)
	if c.Handshake() != nil || c.ConnectionState().NegotiatedProtocol != localProtocol {
		return nil
	}
	if _, err := socket.Write([]byte{0}); err != nil {
		return nil
	}
	host, _, _ := net.SplitHostPort(g.m.cfg.Addr)
	return wire.NewLocalConn(socket, c.ConnectionState(), net.JoinHostPort(host, "0"))
}

func (g localGate) Admit(nc net.Conn, preface string) bool {
	_, shaken := nc.(*wire.LocalConn)
	return shaken && preface == wire.PrefaceFrames && g.m.Admit(nc, preface)
}

// DialLocal implements wire.LocalDialer. It gives no reason for a failure: Dial follows, and either
// succeeds or has one. Dial also renews root's certificate, so it is left to do that.
func (d *Dialer) DialLocal(addr string, timeout time.Duration) net.Conn {
	cfg := d.nodeConfig()
	if _, real := d.cfg.Net.(wire.TCP); !real || cfg == nil || !d.equipped() {
		return nil
	}
	socket, err := net.DialUnix("unix", nil, localSocket(addr))
	if err != nil {
		return nil
	}
	cfg.NextProtos = []string{localProtocol}
	t := tls.Client(socket, cfg)
	socket.SetDeadline(time.Now().Add(timeout))
	ok := listenerTrusted(socket) && t.Handshake() == nil && isLocalHandshakeOf(addr, t.ConnectionState())
	if ok {
		_, err = io.ReadFull(socket, make([]byte, 1))
	}
	if !ok || err != nil {
		socket.Close()
		return nil
	}
	socket.SetDeadline(time.Time{})
	state := t.ConnectionState()
	c := conn{wire.NewLocalConn(socket, state, addr), Node, state.PeerCertificates[0].Subject.CommonName}
	d.open.add(c)
	d.judge(c)
	return c.Conn
}

// isLocalHandshakeOf says whether the node at addr has shaken hands on its local socket. The name
// of a remote node's socket is free here, so its listener could pass the handshake on to a local
// node.
func isLocalHandshakeOf(addr string, cs tls.ConnectionState) bool {
	_, nodeAddr := roleOf(cs.PeerCertificates[0])
	return cs.NegotiatedProtocol == localProtocol && nodeAddr == addr
}

// overflowUID is what the kernel reports for every user that our user namespace does not map.
const overflowUID = 65534

// listenerTrusted says whether root or this process's user listens at the other end. Both could
// read this process's memory anyway, unless they are in a container. A client that is in a
// container itself sees no process there, and has only the user's number.
func listenerTrusted(socket *net.UnixConn) (trusted bool) {
	raw, err := socket.SyscallConn()
	return err == nil && raw.Control(func(fd uintptr) {
		cred, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
		trusted = err == nil && cred.Uid != overflowUID && rootOrUs(int(cred.Uid)) && (cred.Pid == 0 || OnHost(int(cred.Pid)))
	}) == nil && trusted
}
