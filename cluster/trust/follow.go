package trust

import (
	"bytes"
	"context"
	"crypto/x509"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/pki"
)

// pin is the authority that the Dialer trusts now: the configured one, or its latest known
// successor. The certificate is nil if only the fingerprint is known.
func (d *Dialer) pin() (*x509.Certificate, string) {
	cert := d.successor.Load()
	if cert == nil {
		cert = d.cfg.Authority
	}
	if cert == nil {
		return nil, d.cfg.AuthorityHash
	}
	return cert, Fingerprint(cert.PublicKey)
}

// AuthorityHash is the Fingerprint of the authority that the Dialer trusts. It changes when the
// Dialer learns of a rotation, and is "" if no authority was configured.
func (d *Dialer) AuthorityHash() string {
	_, hash := d.pin()
	return hash
}

// followRotations moves the pin to the latest authority that it endorses. It never moves back.
func (d *Dialer) followRotations(rotations []state.Rotation) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.pinned() {
		return
	}
	if next := latest(d.AuthorityHash(), rotations); next != nil {
		d.successor.Store(next)
	}
}

// askRotations follows the rotations that the node at addr reports. They prove themselves, so it
// does not matter who answers.
func (d *Dialer) askRotations(addr string, timeout time.Duration) {
	key, err := pki.NewKey()
	if err != nil {
		return
	}
	x, err := openExchange(context.Background(), d.cfg.Net, addr, "client", key, timeout)
	if err != nil {
		return
	}
	if a, err := x.ask(request{Op: opRotations}); err == nil {
		d.followRotations(a.Rotations)
	}
}

// related reports whether two lists have an authority in common, and so belong to one cluster.
func related(a, b *state.Trust) bool {
	return slices.ContainsFunc(a.Authorities(), func(cert []byte) bool {
		return slices.ContainsFunc(b.Authorities(), func(other []byte) bool { return bytes.Equal(cert, other) })
	})
}
