package trust

import (
	"context"
	"crypto"
	"crypto/x509"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/pki"
)

// NBDClient is an open connection to a node's NBD port that a change of security may affect.
type NBDClient struct {
	VDI string
	// User is "" for a local user without credentials.
	User, Token string   `json:",omitempty"`
	Trusts      []string `json:",omitempty"` // see Trusts
}

// NoteClient includes a client in this node's Report, until forget is called.
func (m *Member) NoteClient(c NBDClient) (forget func()) {
	m.clients.Store(&c, nil)
	return func() { m.clients.Delete(&c) }
}

func (m *Member) nbdClients() (list []NBDClient) {
	for c := range m.clients.Range {
		list = append(list, *c.(*NBDClient))
	}
	return list
}

// Bundle returns the fingerprints of the authorities that a new directory of certificates gets: the
// current one, and the next one during a rotation.
func Bundle(t *state.Trust) []string {
	if t.Next == nil {
		return []string{fingerprintOf(t.Authority)}
	}
	return []string{fingerprintOf(t.Authority), fingerprintOf(t.Next.To)}
}

// SignStored is SignClient for a directory with the authorities of bundle. The certificate names
// them, so that a node can tell whether a connected client is ready for a rotation.
func (m *Member) SignStored(name string, pub crypto.PublicKey, valid time.Duration, bundle []string) ([]byte, error) {
	t := pki.Template(name, valid, x509.ExtKeyUsageClientAuth)
	return m.held.Load().sign(withRole(t, roleClient, strings.Join(bundle, ",")), pub)
}

// Trusts returns the fingerprints of the authorities that the holder of a client certificate
// accepts. If the certificate does not name them, that is its issuer.
func Trusts(t *state.Trust, cert *x509.Certificate) []string {
	if role, detail := roleOf(cert); role == roleClient {
		return strings.Split(detail, ",")
	}
	if a := IssuerOf(t, cert); a != nil {
		return []string{Fingerprint(a.PublicKey)}
	}
	return nil
}

// RecordIssued adds a directory of certificates to those that a rotation lists.
func (m *Member) RecordIssued(ctx context.Context, c state.Issued) error {
	return m.propose(ctx, state.TrustChange{Issued: &c})
}

// SetLoopback opens the NBD ports on loopback to all local users, or closes them. Without force it
// refuses to disconnect a client of a node.
func (m *Member) SetLoopback(ctx context.Context, open, force bool) error {
	if open {
		return m.propose(ctx, state.TrustChange{Loopback: state.LoopbackOpen})
	}
	var used []string
	for _, r := range m.reportsInService(ctx) {
		if r.Authority == "" && !force {
			return refuse(state.Busy, "node %s does not report its clients (%s): try again, or use -f", r.Addr, r.Fault)
		}
		for _, c := range r.Clients {
			if c.User == "" {
				used = append(used, c.VDI+" on "+r.Addr)
			}
		}
	}
	if slices.Sort(used); len(used) > 0 && !force {
		return refuse(state.Busy, "local users without credentials have VDIs open (%.1000s): move them to a unix socket, or use -f to disconnect them; `sheep cluster secure --loopback open` admits all local users",
			strings.Join(slices.Compact(used), ", "))
	}
	return m.propose(ctx, state.TrustChange{Loopback: state.LoopbackClosed})
}

// OwnReport is the part of this node's Report that its configuration decides.
func (m *Member) OwnReport() Report {
	return Report{Addr: m.cfg.Addr, OpenProtocol: m.cfg.OpenProtocol}
}
