package trust

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

const (
	// farewell is how long the open connections of a removed node last. They carry the news of the
	// removal, and the answer to `sheep node rm`.
	farewell = 500 * time.Millisecond
	// refusedLife is how long a connection with a bad certificate lasts, to be told why.
	refusedLife = 5 * time.Second
)

var errNoCertificate = errors.New("this node has no certificate yet")

// ServerConfig shows the node's current certificate, and asks the client for one. The handshake
// takes any, so that a refusal can be put into words: ask identifyTLS.
//
// It is for the NBD port. Unlike the node's own port it accepts TLS 1.2, which the NBD
// specification requires. nbd-client 3.24 has no other version.
func (m *Member) ServerConfig() *tls.Config {
	return &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		cfg, err := m.serverConfig()
		if err == nil {
			cfg.MinVersion, cfg.CipherSuites = tls.VersionTLS12, []uint16{tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
				tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256}
		}
		return cfg, err
	}}
}

func (m *Member) serverConfig(protocols ...string) (*tls.Config, error) {
	h := m.held.Load()
	if h.cert == nil {
		return nil, errNoCertificate
	}
	ours := x509.NewCertPool() // keeps browsers from offering other certificates
	for _, a := range Issuers(h.Trust) {
		ours.AddCert(a)
	}
	return &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{*h.cert}, NextProtos: protocols,
		ClientAuth: tls.RequestClientCert, ClientCAs: ours, SessionTicketsDisabled: true, DynamicRecordSizingDisabled: true}, nil
}

// Identify says who is at the other end of an accepted connection. Call it once for a connection.
func (m *Member) Identify(nc net.Conn) Identity {
	var id Identity
	if t, ok := beneath[interface{ ConnectionState() tls.ConnectionState }](nc); ok {
		id = m.identifyTLS(t.ConnectionState())
	}
	if id.Cert == nil && privileged(nc) {
		id.Kind, id.Name = Local, m.cfg.UUID
	}
	return id
}

// identifyTLS says who has shaken hands.
func (m *Member) identifyTLS(cs tls.ConnectionState) Identity {
	if !cs.HandshakeComplete || len(cs.PeerCertificates) == 0 {
		return Identity{Kind: Anonymous, TLS: true}
	}
	return judge(m.Trust(), cs.PeerCertificates[0])
}

// Handshake implements wire.Gate.
func (m *Member) Handshake(nc net.Conn) net.Conn {
	cfg, err := m.serverConfig(exchangeProtocol, protocolHTTP)
	if err != nil {
		return nil
	}
	own := &cfg.Certificates[0]
	cfg.Certificates, cfg.GetCertificate = nil, func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		return cmp.Or(m.apiCertificate(hello), own), nil
	}
	c := wire.TLSServer(nc, cfg)
	if err := c.Handshake(); err != nil {
		m.cfg.Logger.Debug("TLS handshake", "from", nc.RemoteAddr(), "err", err)
		return nil
	}
	if c.ConnectionState().NegotiatedProtocol == exchangeProtocol {
		m.serveExchange(c)
		return nil
	}
	return c
}

// Admit implements wire.Gate. It keeps all but nodes from raft and detours. The servers of the
// other protocols ask Identify, and refuse in their own words.
func (m *Member) Admit(nc net.Conn, preface string) bool {
	id := m.Identify(nc)
	nodesOnly := preface == wire.PrefaceRaft || preface == wire.PrefaceThrough
	if id.Kind == Local && preface == wire.PrefaceRaft && m.Trust() == nil && m.held.Load().Locked {
		return true // a founder tells its own raft to stand for election
	}
	if !id.TLS && (nodesOnly || preface == wire.PrefaceFrames) {
		id.Kind = Plain
	}
	// First the list of connections, then the checks: a change in between is not missed.
	c := conn{nc, id.Kind, id.Name}
	m.in.add(c)
	switch {
	case id.Kind == Refused:
		m.logRefusal(nc, id.Fault)
		role, addr := roleOf(id.Cert)
		unlisted := errors.Is(id.Fault, ErrUnlisted)
		if role == roleNode && unlisted {
			m.stranger.Store(&addr)
		} else if role == roleNode && errors.Is(id.Fault, ErrForeign) && m.cfg.Node.Leader() == "" {
			// It may have joined after a rotation that this node has missed. Anybody can write
			// such a certificate, so its address counts only on the caller's own host.
			host, _, _ := net.SplitHostPort(nc.RemoteAddr().String())
			_, port, _ := net.SplitHostPort(addr)
			m.stranger.Store(new(net.JoinHostPort(host, port)))
		}
		// Our list or our clock may be behind. A node dials again after a lost connection, but it
		// would pass a refused request on to its guests.
		if nodesOnly || preface == wire.PrefaceFrames && (role == roleNode || unlisted) {
			return false
		}
		time.AfterFunc(refusedLife, func() { nc.Close() })
	case nodesOnly && id.Kind != Node && (id.TLS || m.Mode() == state.RequireTLS):
		m.logRefusal(nc, errors.New("only nodes may open raft and relay connections"))
		return false
	}
	return c.name == m.cfg.UUID || !c.removed(m.Trust())
}

// Listen implements wire.Network.
func (m *Member) Listen(addr string) (net.Listener, error) { return m.cfg.Net.Listen(addr) }

// Dial reaches a node: by mutual TLS from PreferTLS on, with no way back to a plain connection.
func (m *Member) Dial(addr string, timeout time.Duration) (net.Conn, error) {
	return m.dial(m.cfg.Net, addr, timeout)
}

// Over returns a network that dials as Dial does, but through n.
func (m *Member) Over(n wire.Network) wire.Network { return memberOver{n, m} }

type memberOver struct {
	wire.Network
	m *Member
}

func (o memberOver) Dial(addr string, timeout time.Duration) (net.Conn, error) {
	return o.m.dial(o.Network, addr, timeout)
}

func (m *Member) dial(n wire.Network, addr string, timeout time.Duration) (net.Conn, error) {
	end := time.Now().Add(timeout)
	nc, err := n.Dial(addr, timeout)
	if err != nil {
		return nil, err
	}
	c := conn{Conn: nc}
	if t := m.Trust(); speaksTLS(t) {
		if c, err = m.meet(nc, end, t); err != nil {
			return nil, err
		}
	}
	m.out.add(c)
	if t := m.Trust(); c.kind == Plain && speaksTLS(t) || c.removed(t) {
		c.Close() // Changed came too early for it
	}
	return c.Conn, nil
}

func (m *Member) meet(nc net.Conn, end time.Time, t *state.Trust) (conn, error) {
	cert := m.held.Load().cert
	if cert == nil {
		nc.Close()
		return conn{}, errNoCertificate
	}
	return meetNode(nc, end, clientConfig(cert, func(chain []*x509.Certificate) error {
		err := checkNode(authorityOf(t), t, chain[0])
		if err != nil {
			m.logRefusal(nc, err)
		}
		return err
	}))
}

func speaksTLS(t *state.Trust) bool { return t != nil && t.Mode >= state.PreferTLS }

// Changed is told of each new map. It ends the connections that the list no longer allows.
func (m *Member) Changed() {
	t := m.Trust()
	was := m.followed.Swap(t)
	if t == nil || was == t {
		return
	}
	signal(m.wake)
	end := func(list *conns, plain bool) {
		for _, c := range list.all() {
			if c.kind == Plain && plain {
				c.Close()
			} else if c.name != m.cfg.UUID && c.removed(t) {
				time.AfterFunc(farewell, func() { c.Close() })
			}
		}
	}
	end(&m.out, speaksTLS(t))
	end(&m.in, t.Mode == state.RequireTLS && (was == nil || was.Mode != t.Mode))
}

// The log gets a refusal once in refusalsPeriod for a host and a reason, and refusalsMax in all.
const (
	refusalsPeriod = time.Minute
	refusalsMax    = 50
)

type refusals struct {
	mu    sync.Mutex // guards what follows
	since time.Time
	said  map[string]bool
}

func (r *refusals) isNews(what string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.since) > refusalsPeriod {
		r.since, r.said = time.Now(), map[string]bool{}
	}
	if r.said[what] || len(r.said) >= refusalsMax {
		return false
	}
	r.said[what] = true
	return true
}

func (m *Member) logRefusal(nc net.Conn, why error) {
	host, _, _ := net.SplitHostPort(nc.RemoteAddr().String())
	if m.refusals.isNews(host + " " + why.Error()) {
		m.cfg.Logger.Warn("refused a connection", "peer", host, "why", why,
			"next", "if this continues, stop the program there or give it valid credentials")
	}
}
