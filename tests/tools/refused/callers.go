package main

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"log"
	"net/url"
	"os"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// callers are the reader, and then all who are nobody. The bad certificates have the reader's name
// and key, so each has exactly one fault. The removed node's directory has the keys to sign them.
func callers(reader tls.Certificate, removedDir string) []caller {
	var removed struct {
		UUID              string
		Key, AuthorityKey []byte
		Trust             state.Trust
	}
	for _, file := range []string{"/epoch/node.json", "/epoch/keys.json"} {
		if err := json.Unmarshal(must(os.ReadFile(removedDir+file)), &removed); err != nil {
			log.Fatal(err)
		}
	}
	authority := must(x509.ParseCertificate(removed.Trust.Authority))
	authorityKey, nodeKey := must(x509.ParsePKCS8PrivateKey(removed.AuthorityKey)), must(x509.ParsePKCS8PrivateKey(removed.Key))
	otherKey := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	with := func(cert *tls.Certificate) wire.Network {
		return trust.NewDialer(trust.DialerConfig{Authority: authority, Certificate: cert})
	}
	signed := func(t *x509.Certificate, key any, by *x509.Certificate, byKey any) wire.Network {
		der := must(x509.CreateCertificate(rand.Reader, t, by, key.(crypto.Signer).Public(), byKey))
		return with(&tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key})
	}
	rita, node := template("rita", time.Hour), template(removed.UUID, time.Hour)
	node.URIs = []*url.URL{{Scheme: "sheepdog", Opaque: "node"}}
	return []caller{
		{"reader", with(&reader), "rita|its own VDIs"},
		{"nobody", wire.TCP{}, "this cluster is secure"},
		{"nobody with TLS", with(nil), "this cluster is secure"},
		{"removed node", signed(node, nodeKey, authority, authorityKey), "removed node"},
		{"expired", signed(template("rita", -time.Hour), reader.PrivateKey, authority, authorityKey), "has expired"},
		{"foreign", signed(rita, reader.PrivateKey, template("another authority", time.Hour), otherKey), "foreign authority"},
		{"self-signed", signed(rita, reader.PrivateKey, rita, reader.PrivateKey), "self-signed"},
		{"unlisted key", signed(rita, otherKey, authority, authorityKey), "unknown or revoked"},
	}
}

func template(name string, valid time.Duration) *x509.Certificate {
	return &x509.Certificate{Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-2 * time.Hour), NotAfter: time.Now().Add(valid),
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
}
