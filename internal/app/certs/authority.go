package certs

import (
	"crypto"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/internal/durable"
	"github.com/sheepdog-go/sheepdog/internal/pki"
)

// Files in a directory of certificates.
const (
	caCert, caKey = "ca-cert.pem", "ca-key.pem"

	Server = "server" // kinds: server-cert.pem, server-key.pem
	Client = "client"
)

func certFile(kind string) string { return kind + "-cert.pem" }
func keyFile(kind string) string  { return kind + "-key.pem" }

// Authority is a certificate authority whose files are in a directory.
type Authority struct{ ca *pki.Authority }

// NewAuthority creates an authority in dir. It never replaces one, because that would invalidate
// every certificate signed so far.
func NewAuthority(dir, name string, valid time.Duration) (*Authority, error) {
	for _, file := range []string{caCert, caKey} {
		if _, err := os.Lstat(filepath.Join(dir, file)); err == nil {
			return nil, fmt.Errorf("cannot create a certificate authority: %s: %w", filepath.Join(dir, file), fs.ErrExist)
		}
	}
	key, err := pki.NewKey()
	if err != nil {
		return nil, err
	}
	ca, err := pki.NewAuthority(key, name, valid)
	if err != nil {
		return nil, fmt.Errorf("create a certificate authority: %w", err)
	}
	return &Authority{ca}, writePair(dir, caCert, caKey, ca.Cert.Raw, key)
}

// OpenAuthority reads the authority in dir.
func OpenAuthority(dir string) (*Authority, error) {
	cert, err := readCert(filepath.Join(dir, caCert))
	if err != nil {
		return nil, err
	}
	key, err := readPEM(filepath.Join(dir, caKey), "PRIVATE KEY")
	if err != nil {
		return nil, fmt.Errorf("read the CA key: %w", err)
	}
	ca, err := pki.ParseAuthority(cert.Raw, key)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", dir, err)
	}
	return &Authority{ca}, nil
}

// Pair is the authority as a cluster takes it over.
func (a *Authority) Pair() (*trust.AuthorityPair, error) { return trust.PairOf(a.ca) }

// Issue signs a certificate of a kind (Server, Client) for name, and writes it, its key and the
// authority's certificate into dir. hosts are the names and addresses under which clients reach a
// server. A certificate that is there is replaced.
func (a *Authority) Issue(dir, kind, name string, hosts []string, valid time.Duration) error {
	if name == "" || len(name) > 64 { // the X.520 bound of a common name
		return fmt.Errorf("invalid certificate name '%s': use 1 to 64 bytes", name)
	}
	use := x509.ExtKeyUsageClientAuth
	if kind == Server {
		use = x509.ExtKeyUsageServerAuth
	}
	t := pki.WithHosts(pki.Template(name, valid, use), hosts)
	if t.NotAfter.After(a.ca.Cert.NotAfter) {
		t.NotAfter = a.ca.Cert.NotAfter
	}
	key, err := pki.NewKey()
	if err != nil {
		return err
	}
	der, err := a.ca.Sign(t, key.Public())
	if err != nil {
		return fmt.Errorf("sign a certificate for %s: %w", name, err)
	}
	return writeDir(dir, kind, key, der, a.ca.Cert.Raw)
}

func writeDir(dir, kind string, key crypto.Signer, der []byte, authorities ...[]byte) error {
	if err := writePair(dir, certFile(kind), keyFile(kind), der, key); err != nil {
		return err
	}
	return writePEM(filepath.Join(dir, caCert), "CERTIFICATE", 0o644, authorities...)
}

// writePair writes a certificate and its key, the key first: a server that looks in between still
// finds a pair that does not fit, and keeps what it has.
func writePair(dir, cert, keyName string, der []byte, key crypto.Signer) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("create the certificate directory: %w", err)
	}
	k, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return fmt.Errorf("encode a key: %w", err)
	}
	if err := writePEM(filepath.Join(dir, keyName), "PRIVATE KEY", 0o600, k); err != nil {
		return err
	}
	return writePEM(filepath.Join(dir, cert), "CERTIFICATE", 0o644, der)
}

func writePEM(file, kind string, mode fs.FileMode, blocks ...[]byte) error {
	var text []byte
	for _, der := range blocks {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})...)
	}
	if err := durable.WriteFile(file, text, mode); err != nil {
		return fmt.Errorf("write %s: %w", file, err)
	}
	return nil
}

// readPEM returns the first block of a file, which must be of this kind.
func readPEM(file, kind string) ([]byte, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	block, _ := pem.Decode(text)
	if block == nil || block.Type != kind {
		return nil, fmt.Errorf("%s does not begin with a PEM block of type %s", file, kind)
	}
	return block.Bytes, nil
}

func readCert(file string) (*x509.Certificate, error) {
	der, err := readPEM(file, "CERTIFICATE")
	if err != nil {
		return nil, fmt.Errorf("read a certificate: %w", err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("read the certificate %s: %w", file, err)
	}
	return cert, nil
}
