package trust

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/url"
	"time"
)

const (
	year          = 365 * 24 * time.Hour
	authorityLife = 30 * year
	nodeLife      = year
	// backdating makes a new authority valid on machines whose clocks are late.
	backdating = 24 * time.Hour
)

// A certificate states a role in a URI, sheepdog:ROLE?DETAIL. A client's has none.
const (
	roleScheme = "sheepdog"
	roleNode   = "node"  // the detail is the node's address
	roleLocal  = "local" // the detail is the node's signature of the certificate's key, in hex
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

// newKey makes a P-256 key, which QEMU and browsers know.
func newKey() (*ecdsa.PrivateKey, error) { return ecdsa.GenerateKey(elliptic.P256(), rand.Reader) }

// AuthorityPair is a certificate authority as it is stored and sent.
type AuthorityPair struct {
	Cert []byte `json:"cert"` // DER
	Key  []byte `json:"key"`  // PKCS #8, in DER
}

func newAuthorityPair() (*AuthorityPair, error) {
	key, err := newKey()
	if err != nil {
		return nil, err
	}
	t := template("Sheepdog cluster "+Fingerprint(key.Public())[:8], authorityLife)
	t.IsCA, t.MaxPathLenZero = true, true
	t.KeyUsage = x509.KeyUsageCertSign | x509.KeyUsageCRLSign | x509.KeyUsageDigitalSignature
	var p AuthorityPair
	if p.Cert, err = x509.CreateCertificate(rand.Reader, t, t, key.Public(), key); err != nil {
		return nil, err
	}
	p.Key, err = x509.MarshalPKCS8PrivateKey(key)
	return &p, err
}

// authority signs certificates.
type authority struct {
	cert *x509.Certificate
	key  crypto.Signer
}

func (p AuthorityPair) open() (*authority, error) {
	cert, err := x509.ParseCertificate(p.Cert)
	if err != nil {
		return nil, fmt.Errorf("read the authority's certificate: %w", err)
	}
	parsed, err := x509.ParsePKCS8PrivateKey(p.Key)
	if err != nil {
		return nil, fmt.Errorf("read the authority's key: %w", err)
	}
	key, ok := parsed.(crypto.Signer)
	if !ok || !cert.IsCA || Fingerprint(key.Public()) != Fingerprint(cert.PublicKey) {
		return nil, errors.New("the certificate is not a CA certificate, or the key does not match it")
	}
	return &authority{cert, key}, nil
}

// sign makes a certificate that is valid since the authority is: a late clock refuses no renewal.
func (a *authority) sign(t *x509.Certificate, pub crypto.PublicKey) ([]byte, error) {
	if a == nil {
		return nil, errors.New("this node does not have the key of the cluster's authority")
	}
	t.NotBefore = a.cert.NotBefore
	return x509.CreateCertificate(rand.Reader, t, a.cert, pub, a.key)
}

func template(name string, valid time.Duration, uses ...x509.ExtKeyUsage) *x509.Certificate {
	now := time.Now()
	return &x509.Certificate{Subject: pkix.Name{Organization: []string{"Sheepdog"}, CommonName: name},
		NotBefore: now.Add(-backdating), NotAfter: now.Add(valid), BasicConstraintsValid: true, ExtKeyUsage: uses,
		// QEMU insists on both usages, whatever the kind of key.
		KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageKeyEncipherment}
}

func withHosts(t *x509.Certificate, hosts []string) *x509.Certificate {
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			t.IPAddresses = append(t.IPAddresses, ip)
		} else {
			t.DNSNames = append(t.DNSNames, host)
		}
	}
	return t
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
	t := template(name, nodeLife, x509.ExtKeyUsageClientAuth)
	der, err := x509.CreateCertificate(rand.Reader, t, t, key.Public(), key)
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, err
}

// SignClient makes a client's certificate, in DER.
func (m *Member) SignClient(name string, pub crypto.PublicKey, valid time.Duration) ([]byte, error) {
	return m.held.Load().authority.sign(template(name, valid, x509.ExtKeyUsageClientAuth), pub)
}

// SignServer makes a certificate for an NBD server that is no node, in DER.
func (m *Member) SignServer(hosts []string, pub crypto.PublicKey, valid time.Duration) ([]byte, error) {
	return m.held.Load().authority.sign(withHosts(template("NBD server", valid, x509.ExtKeyUsageServerAuth), hosts), pub)
}
