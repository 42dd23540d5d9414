package trust

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/pki"
)

// SavedKeys are a node's keys, as root reads them from its first directory. With them root can make
// the certificate that the node would give it, so it gains no right that it did not have.
type SavedKeys struct {
	member *Member
}

// stoppedNode has no map, and knows only its saved list. Signing calls none of its other methods.
type stoppedNode struct{ unused }

type unused = Cluster

func (stoppedNode) Agreed() *state.Trust { return nil }

// OpenSavedKeys opens the Config.Saved of the node with that uuid.
func OpenSavedKeys(uuid string, saved []byte) (*SavedKeys, error) {
	m, err := NewMember(Config{UUID: uuid, Saved: saved, Node: stoppedNode{}})
	return &SavedKeys{m}, err
}

// RootCredentials signs new credentials for root. It returns nil if the cluster needs none.
func (k *SavedKeys) RootCredentials() *Credentials { return k.member.RootCredentials() }

// Others are the addresses of the other nodes in the list.
func (k *SavedKeys) Others() []string { return othersThan(k.member.Trust(), k.member.cfg.UUID) }

func othersThan(t *state.Trust, uuid string) (addrs []string) {
	if t != nil {
		for _, key := range t.Keys {
			if !key.Removed && key.UUID != uuid {
				addrs = append(addrs, key.Addr)
			}
		}
	}
	return addrs
}

// RootCredentials are what root on this node's machine gets from the node, with a new key. They
// hold none of the node's keys, and become void when the node is removed. The result is nil if the
// cluster needs no credentials, or if the node cannot sign yet.
func (m *Member) RootCredentials() *Credentials {
	t := m.Trust()
	key, err := pki.NewKey()
	if err != nil || !speaksTLS(t) {
		return nil
	}
	c := &Credentials{Trust: t.Public()}
	if c.Cert, err = m.SignLocal(key.Public()); err != nil {
		return nil
	}
	if c.Key, err = x509.MarshalPKCS8PrivateKey(key); err != nil {
		return nil
	}
	return c
}

// issuer is the uuid of the node that the credentials come from; "" if they are damaged.
func (c *Credentials) issuer() string {
	cert, err := x509.ParseCertificate(c.Cert)
	if err != nil {
		return ""
	}
	return cert.Subject.CommonName
}

// Others are the addresses of the nodes in the list, except for the one that gave the credentials.
func (c *Credentials) Others() []string { return othersThan(c.Trust, c.issuer()) }

// RootDialer is a Dialer that falls back on saved credentials if this machine's node gives no
// certificate.
type RootDialer struct {
	*Dialer
	load func() *Credentials
	once sync.Once
}

// NewRootDialer calls load at the first Dial. load returns nil if it finds no credentials.
func NewRootDialer(cfg DialerConfig, load func() *Credentials) *RootDialer {
	return &RootDialer{Dialer: NewDialer(cfg), load: load}
}

// Dial implements wire.Network.
func (d *RootDialer) Dial(addr string, timeout time.Duration) (net.Conn, error) {
	d.once.Do(func() {
		// A running node comes first, because its list may be newer.
		if c := d.load(); c != nil {
			d.mu.Lock()
			d.saved = c.Trust
			d.mu.Unlock()
			if d.askHome(askTimeout, addr); !d.equipped() {
				d.useSaved(c)
			}
		}
	})
	return d.Dialer.Dial(addr, timeout)
}

// useSaved leaves the Dialer without credentials if c is nil or damaged. The node that is dialled
// then says what is missing.
func (d *Dialer) useSaved(c *Credentials) bool {
	if c == nil || !speaksTLS(c.Trust) || c.issuer() == "" {
		return false
	}
	key, err := x509.ParsePKCS8PrivateKey(c.Key)
	if err != nil {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.trust, d.home = newer(d.trust, c.Trust), c.issuer()
	d.local = &tls.Certificate{Certificate: [][]byte{c.Cert}, PrivateKey: key}
	return true
}
