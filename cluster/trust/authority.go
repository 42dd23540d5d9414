package trust

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"net/url"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/pki"
)

const (
	year          = 365 * 24 * time.Hour
	authorityLife = 30 * year
	nodeLife      = year
)

// A certificate states a role in a URI, sheepdog:ROLE?DETAIL. A client's needs none.
const (
	roleScheme = "sheepdog"
	roleNode   = "node"  // the detail is the node's address
	roleLocal  = "local" // the detail is the node's signature of the certificate's key, in hex

	roleClient    = "client"    // the detail lists the authorities that the client trusts
	roleSuccessor = "successor" // the key is that of the next authority
)

// Fingerprint is the SHA-256 of a public key, in hex; "" if pub is no key.
func Fingerprint(pub crypto.PublicKey) string {
	der, err := x509.MarshalPKIXPublicKey(pub)
	if err != nil {
		return ""
	}
	sum := sha256.Sum256(der)
	return hex.EncodeToString(sum[:])
}

// AuthorityPair is a certificate authority as it is stored and sent.
type AuthorityPair struct {
	Cert []byte `json:"cert"` // DER
	Key  []byte `json:"key"`  // PKCS #8, in DER
}

// PairOf encodes an authority.
func PairOf(a *pki.Authority) (*AuthorityPair, error) {
	key, err := x509.MarshalPKCS8PrivateKey(a.Key)
	return &AuthorityPair{a.Cert.Raw, key}, err
}

func newAuthorityPair() (*AuthorityPair, error) {
	key, err := pki.NewKey()
	if err != nil {
		return nil, err
	}
	a, err := pki.NewAuthority(key, authorityName(key), authorityLife)
	if err != nil {
		return nil, err
	}
	return PairOf(a)
}

func authorityName(key crypto.Signer) string {
	return "Sheepdog cluster " + Fingerprint(key.Public())[:8]
}

// openValid is open for an authority that the cluster is about to adopt.
func (p AuthorityPair) openValid() (*pki.Authority, error) {
	a, err := p.open()
	if err != nil {
		return nil, refuse(state.Invalid, "%v", err)
	}
	if now := time.Now(); now.After(a.Cert.NotAfter) || now.Before(a.Cert.NotBefore) {
		return nil, refuse(state.Invalid, "the authority is valid from %s to %s only", a.Cert.NotBefore.Format(time.DateOnly), a.Cert.NotAfter.Format(time.DateOnly))
	}
	return a, nil
}

func (p AuthorityPair) open() (*pki.Authority, error) { return pki.ParseAuthority(p.Cert, p.Key) }

func (h *held) sign(t *x509.Certificate, pub crypto.PublicKey) ([]byte, error) {
	if h.authority == nil {
		return nil, errors.New("this node does not have the key of the cluster's authority")
	}
	return h.authority.Sign(t, pub)
}

func withRole(t *x509.Certificate, role, detail string) *x509.Certificate {
	t.URIs = []*url.URL{{Scheme: roleScheme, Opaque: role, RawQuery: url.QueryEscape(detail)}}
	return t
}

func roleOf(cert *x509.Certificate) (role, detail string) {
	for _, u := range cert.URIs {
		if u.Scheme == roleScheme {
			detail, _ = url.QueryUnescape(u.RawQuery)
			return u.Opaque, detail
		}
	}
	return "", ""
}

// selfSigned shows a key in an exchange, before the authority has signed it.
func selfSigned(name string, key *ecdsa.PrivateKey) (*tls.Certificate, error) {
	der, err := pki.SelfSign(pki.Template(name, nodeLife, x509.ExtKeyUsageClientAuth), key)
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, err
}

// SignClient makes a client's certificate, in DER.
func (m *Member) SignClient(name string, pub crypto.PublicKey, valid time.Duration) ([]byte, error) {
	return m.held.Load().sign(pki.Template(name, valid, x509.ExtKeyUsageClientAuth), pub)
}

// SignServer makes a certificate for an NBD server that is no node, in DER.
func (m *Member) SignServer(hosts []string, pub crypto.PublicKey, valid time.Duration) ([]byte, error) {
	return m.held.Load().sign(pki.WithHosts(pki.Template("NBD server", valid, x509.ExtKeyUsageServerAuth), hosts), pub)
}
