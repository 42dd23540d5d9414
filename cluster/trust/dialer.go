package trust

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/pki"
)

// homeTries is how often a running client asks its machine's node after a change of the list.
const homeTries = 5

// DialerConfig says what a client knows of its cluster.
type DialerConfig struct {
	// With an authority, or the Fingerprint of its key, every connection uses TLS. The Dialer
	// follows the rotations of that authority.
	Authority     *x509.Certificate
	AuthorityHash string
	Certificate   *tls.Certificate // the client's own; nil: none

	// Without an authority, the Dialer asks this machine's node for root's certificate. It looks
	// for that node in Home (host:port), and among the addresses that it dials.
	Home []string
	// Spare are credentials from Member.RootCredentials, for the case that this node gives none.
	Spare *Credentials
	// Own keeps the Dialer from taking another user's listener for that node. It may be nil.
	Own *OwnNode

	Net wire.Network // TCP
}

// Dialer is a client's way to the nodes of one cluster. Safe for concurrent use.
type Dialer struct {
	cfg       DialerConfig
	open      conns
	successor atomic.Pointer[x509.Certificate] // of the configured authority; stored under mu

	askMu sync.Mutex           // held while the machine's node is asked; guards asked
	asked map[string]time.Time // when an address may be asked again

	mu     sync.Mutex // guards what follows
	trust  *state.Trust
	mapped bool             // a map was seen
	local  *tls.Certificate // root's
	home   string           // uuid of the node that vouches for local
	spare  bool             // local and trust were saved earlier, and no map has confirmed them
	saved  *state.Trust     // the list from the node's private files; nil: none was read
}

// NewDialer sends nothing yet.
func NewDialer(cfg DialerConfig) *Dialer {
	if cfg.Net == nil {
		cfg.Net = wire.TCP{}
	}
	d := &Dialer{cfg: cfg, asked: map[string]time.Time{}}
	d.spare = d.useSaved(cfg.Spare)
	d.saved = d.trust
	return d
}

// Listen implements wire.Network.
func (d *Dialer) Listen(addr string) (net.Listener, error) { return d.cfg.Net.Listen(addr) }

func (d *Dialer) pinned() bool { return d.cfg.Authority != nil || d.cfg.AuthorityHash != "" }

func (d *Dialer) known() (t *state.Trust, local *tls.Certificate) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.trust, d.local
}

// Dial reaches a node. The connection is plain only if the client has no credentials, or if the
// cluster's nodes do not speak TLS themselves.
func (d *Dialer) Dial(addr string, timeout time.Duration) (net.Conn, error) {
	if _, real := d.cfg.Net.(wire.TCP); real && wire.NameOf(addr) != "" {
		// askHome must know whether the name is this machine's, or root would be a stranger there.
		if _, err := wire.ResolveToDial(addr, timeout/2); err != nil {
			return nil, err
		}
	}
	d.askHome(max(timeout, askTimeout), addr)
	end := time.Now().Add(timeout)
	nc, err := d.cfg.Net.Dial(addr, timeout)
	if err != nil {
		return nil, err
	}
	c := conn{Conn: nc}
	switch cfg := d.nodeConfig(); {
	case d.pinned():
		was := d.AuthorityHash()
		if c, err = meetNode(nc, end, cfg); errors.Is(err, ErrForeign) {
			// A stranger may never answer, and the caller should still learn why it was refused.
			if d.askRotations(addr, time.Until(end)/2); d.AuthorityHash() != was && time.Now().Before(end) {
				return d.Dial(addr, time.Until(end))
			}
		}
	case cfg != nil:
		if c, err = meetNode(nc, end, cfg); err != nil {
			err = cmp.Or(d.cfg.Own.check(nc), err)
		}
		if errors.Is(err, errNoTLS) && d.leaveHome(addr, nc.RemoteAddr().String()) {
			return d.dialPlain(addr, timeout)
		}
	default:
		if err = d.cfg.Own.check(nc); err != nil {
			nc.Close()
		}
	}
	if err != nil {
		return nil, err
	}
	d.open.add(c)
	d.judge(c) // Follow may have come too early for it
	return c.Conn, nil
}

// dialPlain connects without TLS.
func (d *Dialer) dialPlain(addr string, timeout time.Duration) (net.Conn, error) {
	nc, err := d.cfg.Net.Dial(addr, timeout)
	if err != nil {
		return nil, err
	}
	if err := d.cfg.Own.check(nc); err != nil {
		nc.Close()
		return nil, err
	}
	return nc, nil
}

// nodeConfig is how the client shakes hands with a node now; nil: it does not.
func (d *Dialer) nodeConfig() *tls.Config {
	switch t, local := d.known(); {
	case d.pinned():
		return d.TLSConfig()
	case local != nil && speaksTLS(t):
		return clientConfig(local, func(chain []*x509.Certificate) error { return checkNode(authorityOf(t), t, chain[0]) })
	}
	return nil
}

// leaveHome forgets the cluster of this machine's node, if the client was sent to another one: it
// has no map yet, and the addresses are not on the list.
func (d *Dialer) leaveHome(addrs ...string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mapped || d.trust != nil && slices.ContainsFunc(d.trust.Keys, func(k state.NodeKey) bool { return slices.Contains(addrs, k.Addr) }) {
		return false
	}
	d.trust, d.local = nil, nil
	return true
}

// TLSConfig accepts the nodes of the configured authority.
func (d *Dialer) TLSConfig() *tls.Config {
	return clientConfig(d.cfg.Certificate, func(chain []*x509.Certificate) error {
		authority, hash := d.pin()
		if last := chain[len(chain)-1]; authority == nil && d.pinned() && Fingerprint(last.PublicKey) == hash {
			authority = last
		}
		t, _ := d.known()
		return checkNode(authority, t, chain[0])
	})
}

// Follow is told of each new map. From then on only listed nodes count. When the nodes begin to
// speak TLS, root's plain connections end, and the client dials again.
func (d *Dialer) Follow(m *state.Map) {
	d.mu.Lock()
	was := d.trust
	d.trust, d.mapped, d.spare = newer(was, m.Trust), true, false
	changed := d.trust != was
	d.mu.Unlock()
	if !changed {
		return
	}
	d.followRotations(m.Trust.Rotations)
	go func() {
		var addrs []string
		for _, k := range m.Trust.Keys {
			if _, err := netip.ParseAddrPort(k.Addr); err == nil && !k.Removed { // names take time
				addrs = append(addrs, k.Addr)
			}
		}
		for range homeTries {
			d.askHome(askTimeout, addrs...)
			done := d.equipped()
			d.judge(d.open.all()...)
			if done {
				return
			}
			time.Sleep(askTimeout)
		}
	}()
}

// judge ends the connections that Dial would not make now.
func (d *Dialer) judge(list ...conn) {
	t, local := d.known()
	for _, c := range list {
		if c.removed(t) || c.kind == Plain && local != nil && speaksTLS(t) {
			c.Close()
		}
	}
}

// equipped says whether the client has a way to TLS, or needs none. After the removal of its
// machine's node it needs a certificate from the next node there.
func (d *Dialer) equipped() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.pinned() || d.local != nil && !d.spare && !isRemoved(d.trust, d.home) || d.mapped && !speaksTLS(d.trust)
}

// askHome gets root's certificate, if the client may need it and this machine has a node.
func (d *Dialer) askHome(timeout time.Duration, addrs ...string) {
	if d.equipped() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	d.askMu.Lock()
	defer d.askMu.Unlock()
	addrs = slices.Concat(addrs, d.cfg.Home)
	for i, addr := range addrs {
		if d.equipped() || ctx.Err() != nil {
			return
		}
		if slices.Contains(addrs[:i], addr) || time.Now().Before(d.asked[addr]) {
			continue
		}
		if _, err := wire.ResolveToDial(addr, timeout/4); err != nil {
			continue // it may be known at the next dial
		}
		at, own := OnThisMachine(ctx, addr)
		if !own || errors.Is(d.askLocal(ctx, at, timeout), context.DeadlineExceeded) {
			d.asked[addr] = time.Now().Add(askTimeout) // it shall not hold up every dial
		}
	}
}

// askLocal requests root's certificate and the list from a listener on this machine.
func (d *Dialer) askLocal(ctx context.Context, addr string, timeout time.Duration) error {
	key, err := pki.NewKey()
	if err != nil {
		return err
	}
	x, err := openExchange(ctx, d.cfg.Net, addr, roleLocal, key, timeout)
	if err != nil {
		return err
	}
	defer x.Close()
	if !d.isSaved(x.peer) {
		if err := d.cfg.Own.check(x.TLSConn); err != nil {
			return err
		}
	}
	claim, err := net.Listen("unix", claimName(key.Public()))
	if err != nil {
		return err
	}
	defer claim.Close()
	a, err := x.ask(request{Op: opLocal})
	if err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.spare { // the running node knows better, even if it belongs to another cluster by now
		d.trust, d.local, d.spare = nil, nil, false
	}
	// During AcceptTLS the authority may still be replaced. Follow brings the step after it.
	t := newer(d.trust, a.Trust)
	if a.Trust != nil && speaksTLS(t) && (d.trust == nil || related(d.trust, a.Trust)) {
		d.trust, d.local = t, &tls.Certificate{Certificate: [][]byte{a.Cert}, PrivateKey: key}
		d.home = x.peer.Subject.CommonName
	}
	return nil
}

// isSaved says whether the private files of this machine's node list the key of a certificate.
func (d *Dialer) isSaved(cert *x509.Certificate) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.saved != nil && checkListed(d.saved, cert) == nil
}

// clientConfig shows cert, which may be nil. check takes the place of the check of a host name: a
// node is known by its role and key, at any address.
func clientConfig(cert *tls.Certificate, check func(chain []*x509.Certificate) error) *tls.Config {
	if cert == nil {
		cert = new(tls.Certificate)
	}
	return &tls.Config{MinVersion: tls.VersionTLS13, DynamicRecordSizingDisabled: true, InsecureSkipVerify: true,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert, nil },
		VerifyConnection:     func(cs tls.ConnectionState) error { return check(cs.PeerCertificates) }}
}

// meetNode shakes hands with a node. A failure counts as one of dialling: nothing was sent.
func meetNode(nc net.Conn, end time.Time, cfg *tls.Config) (conn, error) {
	c := wire.TLSClient(nc, cfg)
	c.SetDeadline(end)
	if err := c.Handshake(); err != nil {
		c.Close()
		return conn{}, &net.OpError{Op: "dial", Net: "tls", Addr: nc.RemoteAddr(), Err: explainHandshake(err)}
	}
	c.SetDeadline(time.Time{})
	return conn{c, Node, c.ConnectionState().PeerCertificates[0].Subject.CommonName}, nil
}

// Credentials let another process speak as a node: its guardian.
type Credentials struct {
	Cert  []byte       `json:"cert"`
	Key   []byte       `json:"key"`
	Trust *state.Trust `json:"trust"`
}

// Credentials are nil while the node dials without TLS. Cert changes whenever the rest does.
func (m *Member) Credentials() *Credentials {
	h := m.held.Load()
	if h.cert == nil || !speaksTLS(h.Trust) {
		return nil
	}
	return &Credentials{h.cert.Certificate[0], h.Key, h.Trust.Public()}
}

// Over returns the network that uses the credentials over n; n itself if c is nil.
func (c *Credentials) Over(n wire.Network) (wire.Network, error) {
	if c == nil {
		return n, nil
	}
	key, err := x509.ParsePKCS8PrivateKey(c.Key)
	if err != nil {
		return nil, err
	}
	d := NewDialer(DialerConfig{Net: n})
	d.mapped, d.trust, d.local = true, c.Trust, &tls.Certificate{Certificate: [][]byte{c.Cert}, PrivateKey: key}
	return d, nil
}
