package certs

import (
	"crypto/tls"
	"fmt"
	"log/slog"
)

// Pair returns a function that gives the certificate in two PEM files. The first file may continue
// with intermediate certificates. They are read again when they change; while they do not form a
// pair, the previous certificate stays in use.
func Pair(certFile, keyFile string, log *slog.Logger) (func() *tls.Certificate, error) {
	l, err := newLatest("certificate of the API", []string{certFile, keyFile}, log, func() (*tls.Certificate, error) {
		pair, err := loadPair(certFile, keyFile)
		if err != nil {
			return nil, fmt.Errorf("load the certificate %s with the key %s: %w", certFile, keyFile, err)
		}
		if len(pair.Leaf.DNSNames)+len(pair.Leaf.IPAddresses) == 0 {
			return nil, fmt.Errorf("the certificate %s is valid for no host: it needs a subject alternative name", certFile)
		}
		if v := validity(pair.Leaf.NotBefore, pair.Leaf.NotAfter); v != valid {
			log.Warn("the certificate of the API is "+v+"; browsers will reject it", "file", certFile, "from", pair.Leaf.NotBefore,
				"until", pair.Leaf.NotAfter, "next", "check the clock, or renew the certificate")
		}
		return &pair, nil
	})
	if err != nil {
		return nil, err
	}
	return l.now, nil
}

func loadPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, err := readFile(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := readFile(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}
