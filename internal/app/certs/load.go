package certs

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"
)

// serverConfig is the TLS configuration of a server whose certificates lie in dir. verify wants a
// certificate of every client. The files are read again when they change; while what is there makes
// no sense, what was read before counts.
func serverConfig(dir string, verify bool, log *slog.Logger) (*tls.Config, error) {
	l, err := certificates(dir, verify, log)
	if err != nil {
		return nil, err
	}
	outer := l.now().Clone()
	outer.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return l.now(), nil }
	return outer, nil
}

// NotAfter is when the server's certificate runs out, of a configuration that serverConfig
// returned: the one that new clients are shown.
func NotAfter(cfg *tls.Config) time.Time {
	now, _ := cfg.GetConfigForClient(nil) // asks no client, and never fails: see serverConfig
	return now.Certificates[0].Leaf.NotAfter
}

func certificates(dir string, verify bool, log *slog.Logger) (*latest[*tls.Config], error) {
	ca, cert, key := filepath.Join(dir, caCert), filepath.Join(dir, certFile(Server)), filepath.Join(dir, keyFile(Server))
	return newLatest("certificates", []string{ca, cert, key}, log, func() (*tls.Config, error) {
		pair, err := tls.LoadX509KeyPair(cert, key)
		if err != nil {
			return nil, fmt.Errorf("load the server certificate (`sheep tls init` creates one): %w", err)
		}
		if v := validity(pair.Leaf.NotBefore, pair.Leaf.NotAfter); v != valid {
			log.Warn("the server certificate is "+v+"; clients will reject it", "file", cert, "from", pair.Leaf.NotBefore, "until", pair.Leaf.NotAfter,
				"next", "check the clock, or create a new certificate with `sheep tls server`")
		}
		cfg := &tls.Config{Certificates: []tls.Certificate{pair}, MinVersion: tls.VersionTLS12}
		if verify {
			text, err := os.ReadFile(ca)
			if err != nil {
				return nil, fmt.Errorf("read the CA certificate: %w", err)
			}
			cfg.ClientCAs = x509.NewCertPool()
			if !cfg.ClientCAs.AppendCertsFromPEM(text) {
				return nil, fmt.Errorf("read the CA certificate: %s contains no certificate", ca)
			}
			cfg.ClientAuth = tls.RequireAndVerifyClientCert
		}
		return cfg, nil
	})
}
