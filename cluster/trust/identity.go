package trust

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Kind is what the other end of a connection has shown itself to be.
type Kind uint8

const (
	Plain     Kind = iota // no TLS
	Anonymous             // TLS without a certificate
	Refused               // a certificate that does not count
	Client                // a certificate of the cluster's authority
	Local                 // root, or the daemon's user, on a node; without Cert, perhaps a relay of theirs
	Node                  // a node of this cluster
)

// Identity is who is at the other end of a connection.
type Identity struct {
	Kind Kind
	Name string // a Client's name; the node's uuid for Local and Node
	// Key is the Fingerprint of the certificate's key. Compare a Client's with the agreed state: a
	// removed node can sign any name.
	Key   string
	Cert  *x509.Certificate // nil: none was shown
	Fault error             // why it is Refused
	TLS   bool
	// Retired says that a former authority has signed Cert, so its name alone proves nothing.
	Retired bool
}

func (id Identity) String() string {
	switch id.Kind {
	case Client:
		return id.Name
	case Local:
		return "root on node " + id.Name
	case Node:
		return "node " + id.Name
	}
	return "nobody"
}

// Why a certificate does not count.
var (
	ErrExpired    = errors.New("the certificate has expired")
	ErrForeign    = errors.New("the certificate is from a foreign authority, not this cluster's")
	ErrSelfSigned = errors.New("the certificate is self-signed, not signed by this cluster's authority")
	ErrRemoved    = errors.New("the certificate is that of a removed node")
	ErrUnlisted   = errors.New("the certificate's key belongs to no node of this cluster")
)

// judge gives the verdict on a certificate whose key the other end has.
func judge(t *state.Trust, cert *x509.Certificate) Identity {
	id := Identity{Kind: Client, Name: cert.Subject.CommonName, Key: Fingerprint(cert.PublicKey), Cert: cert, TLS: true}
	role, detail := roleOf(cert)
	if id.Fault = checkSigned(authorityOf(t), cert); id.Fault == ErrForeign && t != nil {
		issuer := IssuerOf(t, cert)
		id.Retired = issuer != nil && (t.Next == nil || !bytes.Equal(issuer.Raw, t.Next.To))
		// A listed key needs no authority. This node may have missed a rotation.
		if issuer != nil || role == roleNode && checkListed(t, cert) != ErrUnlisted || role == roleLocal && checkVouched(t, cert, detail) != ErrUnlisted {
			id.Fault = checkDates(cert)
		}
	}
	switch {
	case id.Fault != nil:
	case !slices.Contains(cert.ExtKeyUsage, x509.ExtKeyUsageClientAuth):
		id.Fault = errors.New("the certificate is not meant for a client")
	case role == roleNode:
		id.Kind, id.Fault = Node, checkListed(t, cert)
	case role == roleLocal:
		id.Kind, id.Fault = Local, checkVouched(t, cert, detail)
	}
	if id.Fault != nil {
		id.Kind, id.Name, id.Key = Refused, "", ""
	}
	return id
}

// authorityOf is nil if the cluster has none.
func authorityOf(t *state.Trust) *x509.Certificate {
	if t == nil {
		return nil
	}
	cert, _ := x509.ParseCertificate(t.Authority)
	return cert
}

// checkSigned ignores the authority's own dates: its expiry must not stop a cluster.
func checkSigned(authority, cert *x509.Certificate) error {
	switch {
	case bytes.Equal(cert.RawIssuer, cert.RawSubject):
		return ErrSelfSigned
	case authority == nil || cert.CheckSignatureFrom(authority) != nil:
		return ErrForeign
	}
	return checkDates(cert)
}

func checkDates(cert *x509.Certificate) error {
	switch now := time.Now(); {
	case now.After(cert.NotAfter):
		return fmt.Errorf("%w (%s)", ErrExpired, cert.NotAfter.Format(time.RFC3339))
	case now.Before(cert.NotBefore):
		return fmt.Errorf("the certificate is not valid before %s: check the clocks", cert.NotBefore.Format(time.RFC3339))
	}
	return nil
}

// checkListed checks that a certificate has the agreed key of the node that it names.
func checkListed(t *state.Trust, cert *x509.Certificate) error {
	switch k := t.Key(cert.Subject.CommonName); {
	case k == nil || !bytes.Equal(k.Key, cert.RawSubjectPublicKeyInfo):
		return ErrUnlisted
	case k.Removed:
		return ErrRemoved
	}
	return nil
}

// checkVouched checks that the node which a certificate names has signed the certificate's key.
func checkVouched(t *state.Trust, cert *x509.Certificate, voucher string) error {
	k := t.Key(cert.Subject.CommonName)
	if k == nil {
		return ErrUnlisted
	}
	parsed, _ := x509.ParsePKIXPublicKey(k.Key)
	signature, _ := hex.DecodeString(voucher)
	if pub, ok := parsed.(*ecdsa.PublicKey); !ok || !ecdsa.VerifyASN1(pub, vouched(cert), signature) {
		return ErrUnlisted
	}
	if k.Removed {
		return ErrRemoved
	}
	return nil
}

// vouched is what a node signs for root on its machine.
func vouched(cert *x509.Certificate) []byte {
	sum := sha256.Sum256(append([]byte("sheepdog local\x00"), cert.RawSubjectPublicKeyInfo...))
	return sum[:]
}

// checkNode checks the certificate of a node that was dialled. t is nil for a client without a map.
func checkNode(authority *x509.Certificate, t *state.Trust, cert *x509.Certificate) error {
	err := checkSigned(authority, cert)
	if err == ErrForeign && t != nil && checkListed(t, cert) != ErrUnlisted {
		err = checkDates(cert) // one side has missed a rotation, and the list proves more anyway
	}
	if err != nil {
		return err
	}
	if role, _ := roleOf(cert); role != roleNode {
		return errors.New("the certificate is not a node's")
	}
	if t == nil {
		return nil
	}
	return checkListed(t, cert)
}

// newer is the later of two lists, either of which may be nil.
func newer(a, b *state.Trust) *state.Trust {
	if a == nil || b != nil && b.Index > a.Index {
		return b
	}
	return a
}
