package access

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/internal/pki"
)

func TestARetiredAuthorityAdmitsOnlyUsers(t *testing.T) {
	check := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	// chain is a client's certificate, and the new authority that has signed it.
	chain := func(name string) []*x509.Certificate {
		authorityKey, err := pki.NewKey()
		check(err)
		a, err := pki.NewAuthority(authorityKey, name, time.Hour)
		check(err)
		key, err := pki.NewKey()
		check(err)
		der, err := a.Sign(pki.Template("web1", time.Hour, x509.ExtKeyUsageClientAuth), key.Public())
		check(err)
		cert, err := x509.ParseCertificate(der)
		check(err)
		return []*x509.Certificate{cert, a.Cert}
	}
	former, abandoned, current := chain("former"), chain("abandoned"), chain("current")
	s := newSite(t)
	s.m.Trust = &state.Trust{Mode: state.RequireTLS, Authority: current[1].Raw, Abandoned: [][]byte{abandoned[1].Raw},
		Rotations: []state.Rotation{{From: former[1].Raw, To: current[1].Raw}}}
	opens := func(chain []*x509.Certificate, listed bool) bool {
		session := &tls.ConnectionState{PeerCertificates: chain[:1], VerifiedChains: [][]*x509.Certificate{chain}}
		_, err := s.Export(s.m, s.NBDCaller(&net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)}, nil, session, listed), "mine", "")
		return err == nil
	}
	for _, c := range []struct {
		chain                 []*x509.Certificate
		withoutFile, withFile bool
	}{
		{former, false, false},
		{abandoned, false, false},
		{chain("lost in a rescue (rotated)"), false, false},
		{current, false, true},
		{chain("foreign"), true, true},
	} {
		if without, with := opens(c.chain, false), opens(c.chain, true); without != c.withoutFile || with != c.withFile {
			t.Errorf("%s: admitted without an access file: %v, with one: %v", c.chain[1].Subject.CommonName, without, with)
		}
	}
	s.do(`"setUser":{"Name":"web1","Create":true,"Role":"operator","AddToken":{"key":"` + trust.Fingerprint(former[0].PublicKey) + `"}}`)
	if !opens(former, false) || !opens(former, true) {
		t.Error("a user's certificate has not outlived the rotation")
	}
}
