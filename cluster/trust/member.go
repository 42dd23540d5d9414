package trust

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/pki"
)

// Cluster is what a Member needs of its node.
type Cluster interface {
	// Cluster is the cluster's identity; "": none yet.
	Cluster() string
	// Map is the agreed map, once the node has started.
	Map() *state.Map
	// Agreed is Map().Trust, and nil before the node has started.
	Agreed() *state.Trust
	// Propose returns nil once Agreed shows the outcome.
	Propose(context.Context, *state.Command) (state.Result, error)
	// Leader is the uuid of the node that leads; "": none is known.
	Leader() string
	// HasServed reports whether this node's side of a rescue has been in service since its nodes
	// were started, or has decided to continue.
	HasServed(context.Context) bool
	// Save returns nil once the next start would get b as Config.Saved.
	Save(b []byte) error
	// UseGossipKey has gossip use this key alone, and look for nodes at these addresses too.
	UseGossipKey(key []byte, addrs []string)
}

// Config says which node a Member belongs to.
type Config struct {
	UUID, Addr, Gossip string
	Name, Boot         string // the node's name and its machine's boot id, which a join presents

	Hosts  []string // names and addresses by which QEMU, curl and browsers know the node
	Seeds  []string // host:port of nodes to ask besides the listed ones
	Locked bool     // require TLS even before the node has a cluster
	Saved  []byte   // nil: nothing was saved yet
	Node   Cluster
	Net    wire.Network
	Logger *slog.Logger

	// APICertificate returns the operator's certificate for HTTP clients, with its Leaf. It may be
	// nil.
	APICertificate func() *tls.Certificate
	// OpenProtocol says that the node serves the original protocol to local users. It is only
	// reported.
	OpenProtocol bool
	// GossipPing makes Preview.Ping from the gossip key. It may be nil.
	GossipPing func(key []byte) []byte
}

// Member is a node's part in the cluster's trust. In an open cluster it passes everything through.
type Member struct {
	cfg  Config
	held atomic.Pointer[held]

	changeMu sync.Mutex // held while held is replaced
	stepMu   sync.Mutex // held by Step and Rotate

	in, out  conns
	beside   sync.Map // keys are *string: the hosts of NotePlain
	clients  sync.Map // keys are *NBDClient
	refusals refusals
	followed atomic.Pointer[state.Trust] // what the connections were last judged by
	stranger atomic.Pointer[string]      // address of a node that is perhaps newer than our list
	wake     chan struct{}               // has Run look at what has changed
	renewed  chan struct{}
}

// record is what a Member saves.
type record struct {
	Key          []byte       `json:"key,omitempty"` // the node's own: PKCS #8, in DER
	Locked       bool         `json:"locked,omitempty"`
	Trust        *state.Trust `json:"trust,omitempty"` // raft needs it before there is a map
	AuthorityKey []byte       `json:"authorityKey,omitempty"`
	NextKey      []byte       `json:"nextKey,omitempty"` // of Trust.Next
	Secrets      []secret     `json:"secrets,omitempty"` // the newest last
	// FormerKeys are replaced values of AuthorityKey. They are kept while Trust is ahead of the
	// agreed map, because a rescue would return to that map's authority.
	FormerKeys [][]byte `json:"formerKeys,omitempty"`
	// Proposed is an authority that this node has made, until the cluster agrees on it.
	Proposed *AuthorityPair `json:"proposed,omitempty"`
}

// held is a record and what follows from it. It is never changed.
type held struct {
	record
	key       *ecdsa.PrivateKey // nil: none was needed yet
	authority *pki.Authority    // nil: its key has not arrived
	next      *pki.Authority    // nil: none is announced, or its key has not arrived
	cert      *tls.Certificate  // nil without authority
}

// secretsMax is how many secrets a node remembers, for old tokens and for nodes that were away.
const secretsMax = 256

// secret is a key from which others are derived.
type secret []byte

func newSecret() secret {
	s := make(secret, sha256.Size)
	rand.Read(s)
	return s
}

func (s secret) derive(purpose string) secret {
	mac := hmac.New(sha256.New, s)
	mac.Write([]byte(purpose))
	return mac.Sum(nil)
}

func (s secret) id() string { return hex.EncodeToString(s.derive("id")[:16]) }

// secret is nil if the node does not have it.
func (r *record) secret(id string) secret {
	for _, s := range slices.Backward(r.Secrets) {
		if s.id() == id {
			return s
		}
	}
	return nil
}

func (r *record) remember(secrets ...secret) {
	for _, s := range secrets {
		if !slices.ContainsFunc(r.Secrets, func(have secret) bool { return hmac.Equal(have, s) }) {
			r.Secrets = append(slices.Clip(r.Secrets), s)
		}
	}
	kept := r.Secrets[max(0, len(r.Secrets)-secretsMax):]
	if r.Trust != nil && len(kept) < len(r.Secrets) {
		key := r.secret(r.Trust.HostKey.Secret)
		if key != nil && !slices.ContainsFunc(kept, func(s secret) bool { return hmac.Equal(s, key) }) {
			kept = append([]secret{key}, kept[1:]...)
		}
	}
	r.Secrets = kept
}

// NewMember reads what was saved. The node gets a new certificate at each start.
func NewMember(cfg Config) (*Member, error) {
	m := &Member{cfg: cfg, wake: make(chan struct{}, 1), renewed: make(chan struct{}, 1)}
	var r record
	if cfg.Saved != nil {
		if err := json.Unmarshal(cfg.Saved, &r); err != nil {
			return nil, err
		}
	}
	h, err := m.hold(r)
	if err != nil {
		return nil, err
	}
	m.held.Store(h)
	return m, nil
}

// hold opens a record's keys, and signs the node's certificate.
func (m *Member) hold(r record) (*held, error) {
	h := &held{record: r}
	if r.Key == nil && r.Trust == nil {
		return h, nil
	}
	parsed, _ := x509.ParsePKCS8PrivateKey(r.Key)
	if h.key, _ = parsed.(*ecdsa.PrivateKey); h.key == nil {
		return nil, errors.New("the node's key is damaged")
	}
	if r.Trust != nil {
		h.authority, _ = newestAuthority(r.Trust.Authorities(), r.AuthorityKey)
		if r.Trust.Next != nil {
			h.next, _ = AuthorityPair{r.Trust.Next.To, r.NextKey}.open()
		}
	}
	if h.authority == nil {
		return h, nil // Run fetches its key
	}
	t := pki.Template(m.cfg.UUID, nodeLife, x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth)
	der, err := h.sign(withRole(pki.WithHosts(t, m.cfg.Hosts), roleNode, m.cfg.Addr), h.key.Public())
	if err != nil {
		return nil, fmt.Errorf("sign the node's certificate: %w", err)
	}
	h.cert = &tls.Certificate{Certificate: [][]byte{der, h.authority.Cert.Raw}, PrivateKey: h.key}
	h.cert.Leaf, err = x509.ParseCertificate(der)
	return h, err
}

// change saves a changed record, which has the newest list and a key for this node.
func (m *Member) change(f func(*record)) error {
	m.changeMu.Lock()
	defer m.changeMu.Unlock()
	r := m.held.Load().record
	if r.Key == nil {
		key, err := pki.NewKey()
		if err != nil {
			return err
		}
		if r.Key, err = x509.MarshalPKCS8PrivateKey(key); err != nil {
			return err
		}
	}
	r.Trust = m.Trust()
	last := r.AuthorityKey
	f(&r)
	r.keepKeys()
	if m.isAgreed(r.Trust) {
		r.FormerKeys = nil
	} else if last != nil && !bytes.Equal(last, r.AuthorityKey) && r.Trust != nil && len(r.Trust.Rotations) > 0 {
		r.FormerKeys = append(slices.Clip(r.FormerKeys), last)
	}
	h, err := m.hold(r)
	if err != nil {
		return err
	}
	b, err := json.Marshal(&r)
	if err == nil {
		err = m.cfg.Node.Save(b)
	}
	if err != nil {
		return fmt.Errorf("save the node's keys: %w", err)
	}
	m.use(h)
	m.Changed()
	return nil
}

// isAgreed reports whether this node's map has caught up with a list.
func (m *Member) isAgreed(t *state.Trust) bool {
	agreed := m.cfg.Node.Agreed()
	return t != nil && agreed != nil && agreed.Index >= t.Index
}

func (m *Member) use(h *held) {
	m.held.Store(h)
	signal(m.renewed)
}

// Renewed tells one receiver when Credentials have changed.
func (m *Member) Renewed() <-chan struct{} { return m.renewed }

// Save makes the newest list durable. A founder has its certificate after that.
func (m *Member) Save() error { return m.change(func(*record) {}) }

// Outdate has any other list replace this node's, if that has at least the given index. It is for a
// node that returns from a rescued cluster, whose indexes are above all of the old cluster's.
func (m *Member) Outdate(from uint64) error {
	if t := m.Trust(); t == nil || t.Index < from {
		return nil
	}
	return m.change(func(r *record) {
		t := *r.Trust
		t.Index = 0
		r.Trust = &t
	})
}

// Trust is the newest list that this node has seen; nil: the cluster has none.
func (m *Member) Trust() *state.Trust { return newer(m.held.Load().Trust, m.cfg.Node.Agreed()) }

// Mode is the step that holds on this node. Unlike the map's, it is right from the node's start on.
func (m *Member) Mode() state.Security {
	if t := m.Trust(); t != nil {
		return t.Mode
	}
	if m.cfg.Locked || m.held.Load().Locked {
		return state.RequireTLS
	}
	return state.SecurityOff
}

// Authority is the certificate of the cluster's authority; nil: it has none.
func (m *Member) Authority() *x509.Certificate { return authorityOf(m.Trust()) }

// NotAfter is when the node's certificate expires; zero: it has none.
func (m *Member) NotAfter() time.Time {
	if cert := m.held.Load().cert; cert != nil {
		return cert.Leaf.NotAfter
	}
	return time.Time{}
}

// GossipKey is nil while gossip is plain. A node that lacks the secret gets a key of its own.
func (m *Member) GossipKey() []byte {
	if m.Mode() < state.PreferTLS {
		return nil
	}
	if s := m.secret(m.Trust()); s != nil {
		return s.derive("gossip")
	}
	return newSecret()
}

// secret is the one that a list names; nil if this node lacks it, or if a removed node knows it.
func (m *Member) secret(t *state.Trust) secret {
	if t == nil || t.Secret.Spent {
		return nil
	}
	return m.held.Load().secret(t.Secret.ID)
}

// ownKey is this node's entry for the list. The node has saved a record before.
func (m *Member) ownKey() state.NodeKey {
	der, _ := x509.MarshalPKIXPublicKey(m.held.Load().key.Public()) // never fails for P-256
	return state.NodeKey{UUID: m.cfg.UUID, Key: der, Addr: m.cfg.Addr, Gossip: m.cfg.Gossip}
}

// propose turns a refusal into a *state.Error.
func (m *Member) propose(ctx context.Context, c state.TrustChange) error {
	res, err := m.cfg.Node.Propose(ctx, &state.Command{ID: rand.Text(), Time: time.Now(), Trust: &c})
	if err != nil {
		return err
	}
	return res.Err()
}

func refuse(code state.Code, format string, args ...any) error {
	return &state.Error{Code: code, Text: fmt.Sprintf(format, args...)}
}
