// Package pki is the certificate authority behind both a secure cluster (cluster/trust) and the
// certificate directories of `sheep tls` (internal/app/certs). Its callers store the keys.
package pki

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net"
	"time"
)

// backdating makes a new authority valid on machines whose clocks are behind.
const backdating = 24 * time.Hour

// NewKey generates a P-256 key, which QEMU and browsers support.
func NewKey() (*ecdsa.PrivateKey, error) { return ecdsa.GenerateKey(elliptic.P256(), rand.Reader) }

// Authority signs certificates.
type Authority struct {
	Cert *x509.Certificate
	Key  crypto.Signer
}

// NewAuthority creates a self-signed authority for key.
func NewAuthority(key crypto.Signer, name string, valid time.Duration) (*Authority, error) {
	return newAuthority(key, Template(name, valid))
}

// NewSuccessor is NewAuthority for one that replaces old. It is valid whenever old is, even if this
// machine's clock is wrong.
func NewSuccessor(key crypto.Signer, name string, valid time.Duration, old *x509.Certificate) (*Authority, error) {
	t := Template(name, valid)
	if old.NotBefore.Before(t.NotBefore) {
		t.NotBefore = old.NotBefore
	}
	if old.NotAfter.After(t.NotAfter) {
		t.NotAfter = old.NotAfter
	}
	return newAuthority(key, t)
}

func newAuthority(key crypto.Signer, t *x509.Certificate) (*Authority, error) {
	t.IsCA, t.MaxPathLenZero = true, true
	t.KeyUsage = x509.KeyUsageCertSign | x509.KeyUsageCRLSign | x509.KeyUsageDigitalSignature
	der, err := SelfSign(t, key)
	if err != nil {
		return nil, err
	}
	cert, err := x509.ParseCertificate(der)
	return &Authority{cert, key}, err
}

// ParseAuthority reads a certificate and its PKCS #8 key, both in DER.
func ParseAuthority(certDER, keyDER []byte) (*Authority, error) {
	cert, err := x509.ParseCertificate(certDER)
	if err != nil {
		return nil, fmt.Errorf("read the CA certificate: %w", err)
	}
	parsed, err := x509.ParsePKCS8PrivateKey(keyDER)
	if err != nil {
		return nil, fmt.Errorf("read the CA key: %w", err)
	}
	if !cert.IsCA {
		return nil, errors.New("the certificate is not a CA certificate")
	}
	key, signs := parsed.(crypto.Signer)
	pub, compares := cert.PublicKey.(interface{ Equal(crypto.PublicKey) bool })
	if !signs || !compares || !pub.Equal(key.Public()) {
		return nil, errors.New("the CA key does not match the CA certificate")
	}
	return &Authority{cert, key}, nil
}

// Sign returns a certificate in DER. It is valid from the same time as the authority, so that a
// machine whose clock is behind does not reject a renewal.
func (a *Authority) Sign(t *x509.Certificate, pub crypto.PublicKey) ([]byte, error) {
	t.NotBefore = a.Cert.NotBefore
	return x509.CreateCertificate(rand.Reader, t, a.Cert, pub, a.Key)
}

// SelfSign returns a certificate in DER that is signed by its own key.
func SelfSign(t *x509.Certificate, key crypto.Signer) ([]byte, error) {
	return x509.CreateCertificate(rand.Reader, t, t, key.Public(), key)
}

// Template describes a certificate for Sign or SelfSign, which choose its serial number.
func Template(name string, valid time.Duration, uses ...x509.ExtKeyUsage) *x509.Certificate {
	now := time.Now()
	return &x509.Certificate{Subject: pkix.Name{Organization: []string{"Sheepdog"}, CommonName: name},
		NotBefore: now.Add(-backdating), NotAfter: now.Add(valid), BasicConstraintsValid: true, ExtKeyUsage: uses,
		// QEMU insists on both usages, whatever the kind of key.
		KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageKeyEncipherment}
}

// WithHosts adds the names and IP addresses of a server to t, and returns t.
func WithHosts(t *x509.Certificate, hosts []string) *x509.Certificate {
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			t.IPAddresses = append(t.IPAddresses, ip)
		} else {
			t.DNSNames = append(t.DNSNames, host)
		}
	}
	return t
}
