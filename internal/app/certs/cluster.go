package certs

import (
	"bytes"
	"crypto"
	"crypto/x509"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/sheepdog-go/sheepdog/nbd"
)

// Store writes a certificate of a kind (Server, Client) that a cluster has signed into dir, with
// its key and the authorities to trust. It refuses a directory whose authority is neither among
// those nor a former one of the cluster.
func Store(dir, kind string, key crypto.Signer, cert []byte, authorities, former [][]byte) error {
	if old, err := readCert(filepath.Join(dir, caCert)); err == nil && !bytes.Equal(old.Raw, authorities[0]) {
		if !slices.ContainsFunc(slices.Concat(authorities, former), func(a []byte) bool { return bytes.Equal(a, old.Raw) }) {
			return fmt.Errorf("%s belongs to another certificate authority; choose another directory: %w", dir, fs.ErrExist)
		}
		if _, err := os.Lstat(filepath.Join(dir, caKey)); err == nil {
			return fmt.Errorf("%s holds the key of another certificate authority; choose another directory: %w", dir, fs.ErrExist)
		}
	}
	return writeDir(dir, kind, key, cert, authorities...)
}

// ReadClient reads a client's certificate and that of its authority.
func ReadClient(dir string) (cert, authority *x509.Certificate, err error) {
	if cert, err = readCert(filepath.Join(dir, certFile(Client))); err == nil {
		authority, err = readCert(filepath.Join(dir, caCert))
	}
	return cert, authority, err
}

// JoinCluster adapts the flags to a node that runs with --secure. Unless they name certificates of
// their own, the node shows the cluster's, and requires TLS beyond loopback.
func (s *Security) JoinCluster() error {
	if s.Insecure {
		return fmt.Errorf("%w --%sinsecure: with --secure, NBD clients on other machines need a certificate from `sheep access certificate`", ErrUsage, s.prefix)
	}
	_, missing := os.Stat(filepath.Join(s.dir, certFile(Server)))
	s.OfCluster = s.Mode == nbd.TLSOff || s.dir == DefaultDir && missing != nil && !s.limited && !s.verify
	return nil
}

// HasAccessFile says whether a file lists who may open what.
func (s *Security) HasAccessFile() bool { return s.limited }
