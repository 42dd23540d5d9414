package trust

import (
	"crypto/tls"
	"testing"
)

func TestTheNBDPortAcceptsTLS12WithAuthenticatedCiphers(t *testing.T) {
	simulated(t, func(t *testing.T, r *rig, a *testNode) {
		l := must(r.net("a").Listen("a:10809"))
		defer l.Close()
		for suite, want := range map[uint16]bool{tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384: true, tls.TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA: false} {
			go func() { tls.Server(must(l.Accept()), a.ServerConfig()).Handshake() }()
			c := must(r.net("b").Dial("a:10809", askTimeout))
			err := tls.Client(c, &tls.Config{MaxVersion: tls.VersionTLS12, CipherSuites: []uint16{suite}, InsecureSkipVerify: true}).Handshake()
			if c.Close(); (err == nil) != want {
				t.Errorf("%s: %v", tls.CipherSuiteName(suite), err)
			}
		}
	})
}
