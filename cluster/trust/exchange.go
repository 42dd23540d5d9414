package trust

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/pki"
)

// An exchange is one request and one answer, in JSON, on a TLS connection of its own. The handshake
// names the protocol (ALPN), so no detour can carry an exchange under another node's identity.
//
//	op         who may ask                  the answer has
//	join       the holder of a join token   the list, the authorities' keys, the secrets
//	preview    the same                     a Preview
//	fetch      a listed key                 the same as for join
//	status     a listed key                 what a Report needs
//	local      root on the node's machine   a certificate, and the list
//	rotations  anybody                      the endorsements of the authority
const (
	exchangeProtocol = "sheepdog-trust/1"
	protocolHTTP     = "http/1.1"

	opJoin, opFetch, opStatus, opLocal, opRotations = "join", "fetch", "status", "local", "rotations"

	opPreview = "preview"

	exchangeTimeout = 8 * time.Second // a join waits for raft
	askTimeout      = 2 * time.Second // the others wait for nothing
	requestBytesMax = 4 << 10
	answerBytesMax  = 4 << 20
)

// request holds nothing secret: it is sent before the asker knows who answers.
type request struct {
	Op           string
	Token        string `json:",omitempty"` // join, preview: the token's id
	Proof        []byte `json:",omitempty"` // join, preview: of the token
	Addr, Gossip string `json:",omitempty"` // join, preview
	Name, Boot   string `json:",omitempty"` // join; releases up to 0.6 ignore them
	Secret       string `json:",omitempty"` // fetch: id of the secret that the answer shall prove
}

type answer struct {
	Error string `json:",omitempty"`
	Final bool   `json:",omitempty"` // asking again will not help

	Proof        []byte       `json:",omitempty"`
	Cluster      string       `json:",omitempty"`
	Trust        *state.Trust `json:",omitempty"`
	AuthorityKey []byte       `json:",omitempty"`
	Secrets      []secret     `json:",omitempty"`
	Cert         []byte       `json:",omitempty"`
	Index        uint64       `json:",omitempty"`
	Plain        []string     `json:",omitempty"`

	NextKey      []byte           `json:",omitempty"`
	Next         string           `json:",omitempty"`
	APIUntil     time.Time        `json:",omitzero"`
	Clients      []NBDClient      `json:",omitempty"`
	Rotations    []state.Rotation `json:",omitempty"`
	OpenProtocol bool             `json:",omitempty"`
	Preview      *Preview         `json:",omitempty"`
}

// exchange is either end of one.
type exchange struct {
	*wire.TLSConn
	peer *x509.Certificate // not checked; the other end has its key
}

// The two sides of a proof.
const asker, answerer = "asker", "answerer"

// proof shows that one side knows a secret. It holds for this connection alone (RFC 8446, 7.5), so
// a man in the middle cannot pass it on.
func (x *exchange) proof(s secret, side string) []byte {
	cs := x.ConnectionState()
	binding, err := cs.ExportKeyingMaterial("EXPERIMENTAL sheepdog proof", nil, 32)
	if err != nil || s == nil {
		return newSecret() // equals no other proof
	}
	return s.derive("proof " + side + " " + string(binding))
}

// openExchange connects, and shows a key under a name. The caller judges the other end.
func openExchange(ctx context.Context, n wire.Network, addr, name string, key *ecdsa.PrivateKey, timeout time.Duration) (*exchange, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	cert, err := selfSigned(name, key)
	if err != nil {
		return nil, err
	}
	nc, err := wire.DialOnce(ctx, n.Dial, addr, min(timeout, askTimeout))
	if err != nil {
		return nil, err
	}
	end := time.Now().Add(timeout)
	cfg := clientConfig(cert, func([]*x509.Certificate) error { return nil })
	cfg.NextProtos = []string{exchangeProtocol}
	c := wire.TLSClient(nc, cfg)
	c.SetDeadline(end)
	if err := c.HandshakeContext(ctx); err != nil {
		c.Close()
		return nil, explainHandshake(err)
	}
	return &exchange{c, c.ConnectionState().PeerCertificates[0]}, nil
}

// ask ends the exchange. A refusal is an error, and is in the answer too.
func (x *exchange) ask(q request) (a answer, err error) {
	defer x.Close()
	if err := json.NewEncoder(x).Encode(&q); err != nil {
		return a, err
	}
	if err := json.NewDecoder(io.LimitReader(x, answerBytesMax)).Decode(&a); err != nil {
		return answer{}, err
	}
	if a.Error != "" {
		quoted := fmt.Sprintf("%.300q", a.Error) // a stranger's words
		return a, errors.New(quoted[1 : len(quoted)-1])
	}
	return a, nil
}

func (m *Member) serveExchange(c *wire.TLSConn) {
	var q request
	chain := c.ConnectionState().PeerCertificates
	if json.NewDecoder(io.LimitReader(c, requestBytesMax)).Decode(&q) != nil || len(chain) == 0 {
		return
	}
	a, err := m.answer(&exchange{c, chain[0]}, &q)
	if err != nil {
		a = answer{Error: err.Error(), Final: errors.Is(err, ErrRemoved) || errors.Is(err, state.ErrWrong)}
		if errors.Is(err, ErrRemoved) {
			a.Index = m.Trust().Index
		}
		if q.Op != opLocal { // every user's sheep tries that
			m.logRefusal(c, err)
		}
	}
	json.NewEncoder(c).Encode(&a)
}

func (m *Member) answer(x *exchange, q *request) (answer, error) {
	switch q.Op {
	case opJoin:
		return m.answerJoin(x, q)
	case opPreview:
		return m.answerPreview(x, q)
	case opFetch:
		return m.share(x, m.held.Load().secret(q.Secret))
	case opStatus:
		t := m.Trust()
		if err := checkListed(t, x.peer); err != nil {
			return answer{}, err
		}
		h := m.held.Load()
		a := answer{Index: h.Trust.Index, Plain: m.plainHosts(), APIUntil: m.APINotAfter(), Clients: m.nbdClients(), OpenProtocol: m.cfg.OpenProtocol}
		// A node whose clock is behind the next authority would refuse all others after the switch.
		if h.next != nil && time.Now().After(h.next.Cert.NotBefore) {
			a.Next = Fingerprint(h.next.Cert.PublicKey)
		}
		return a, nil
	case opRotations:
		return answer{Rotations: m.Trust().Rotations}, nil
	case opLocal:
		return m.answerLocal(x)
	}
	return answer{}, fmt.Errorf("unknown request %.20q", q.Op)
}

// share gives a listed node all that nodes have in common, and proves s.
func (m *Member) share(x *exchange, s secret) (answer, error) {
	h := m.held.Load() // before the list: no secret is newer than the list that permits it
	t := m.Trust()
	if err := checkListed(t, x.peer); err != nil {
		return answer{}, err
	}
	return answer{Proof: x.proof(s, answerer), Cluster: m.cfg.Node.Cluster(), Trust: t, AuthorityKey: h.AuthorityKey, NextKey: h.NextKey, Secrets: h.Secrets}, nil
}

// take saves what another node has shared.
func (m *Member) take(a *answer) error {
	if a.Trust == nil {
		return errors.New("the answer has no list of nodes")
	}
	return m.change(func(r *record) {
		r.Trust = newer(r.Trust, a.Trust)
		r.keepKeys(a.AuthorityKey, a.NextKey)
		r.remember(a.Secrets...)
	})
}

// answerLocal makes a certificate that counts as long as this node is listed. Its key lives in the
// memory of one process, which may serve a guest for years.
func (m *Member) answerLocal(x *exchange) (answer, error) {
	if !asksAsRoot(x) {
		return answer{}, refuse(state.Wrong, "only root and the daemon's user on this machine, outside containers, need no credentials")
	}
	der, err := m.SignLocal(x.peer.PublicKey)
	return answer{Cert: der, Trust: m.Trust().Public()}, err
}

// SignLocal makes the certificate of root on this node's machine, in DER. The caller must have
// checked that the key is root's.
func (m *Member) SignLocal(pub crypto.PublicKey) ([]byte, error) {
	h := m.held.Load()
	if h.cert == nil {
		return nil, errNoCertificate
	}
	key, err := x509.MarshalPKIXPublicKey(pub)
	if err != nil {
		return nil, err
	}
	voucher, err := ecdsa.SignASN1(rand.Reader, h.key, vouched(&x509.Certificate{RawSubjectPublicKeyInfo: key}))
	if err != nil {
		return nil, err
	}
	t := withRole(pki.Template(m.cfg.UUID, authorityLife, x509.ExtKeyUsageClientAuth), roleLocal, hex.EncodeToString(voucher))
	return h.sign(t, pub)
}

// NotePlain counts a host among those that RequireTLS would cut off, until forget is called. It is
// for clients of other ports.
func (m *Member) NotePlain(host string) (forget func()) {
	m.beside.Store(&host, nil)
	return func() { m.beside.Delete(&host) }
}

// plainHosts are the hosts whose connections RequireTLS would end.
func (m *Member) plainHosts() (hosts []string) {
	for host := range m.beside.Range {
		hosts = append(hosts, *host.(*string))
	}
	for _, c := range m.in.all() {
		if c.kind == Plain {
			host, _, _ := net.SplitHostPort(c.RemoteAddr().String())
			hosts = append(hosts, host)
		}
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// errNoTLS says that a node hung up on a handshake, or answered it in another protocol.
var errNoTLS = errors.New("it does not answer TLS: it has just stopped, or is not in a secure cluster yet")

func explainHandshake(err error) error {
	var other tls.RecordHeaderError
	if errors.Is(err, io.EOF) || errors.As(err, &other) || errors.Is(err, syscall.ECONNRESET) {
		return errNoTLS
	}
	return err
}
