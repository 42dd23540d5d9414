package trust

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/pki"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// rotationWait is how long a step of a rotation waits for the nodes in service. A node that has
// failed leaves service well within that time.
const rotationWait = 20 * time.Second

// rotatedSuffix ends the name of an authority that a rotation has created. It identifies one that
// the list has lost in a rescue.
const rotatedSuffix = " (rotated)"

// Rotate replaces the cluster's authority by pair, or by a new one if pair is nil. It continues a
// rotation that was interrupted. With prepare it stops before the nodes switch. Nodes that are out
// of service follow when they return.
func (m *Member) Rotate(ctx context.Context, pair *AuthorityPair, prepare bool) error {
	m.stepMu.Lock()
	defer m.stepMu.Unlock()
	t := m.Trust()
	if t == nil {
		return refuse(state.Invalid, "the cluster is open, so it has no certificate authority: see `sheep cluster secure`")
	}
	if pair != nil && bytes.Equal(pair.Cert, t.Authority) && t.Exposed() == 0 {
		return m.awaitSwitch(ctx, pair.Cert) // an earlier call has switched
	}
	for {
		if err := m.rotate(ctx, pair, prepare); !errors.Is(err, state.ErrStale) {
			return err
		}
		if wait.Sleep(ctx, retryPause) != nil { // a node was removed: begin again
			return context.Cause(ctx)
		}
	}
}

func (m *Member) rotate(ctx context.Context, pair *AuthorityPair, prepare bool) error {
	next, err := m.nextAuthority(ctx, pair)
	if err != nil {
		return err
	}
	want := fingerprintOf(next)
	err = m.awaitNodes(ctx, "does not have the new authority's key yet", func(r *Report) bool {
		t := m.Trust()
		// If the announcement no longer holds, the switch says why.
		return r.Next == want || !t.Prepared() || !bytes.Equal(t.Next.To, next)
	})
	if err != nil || prepare {
		return err
	}
	if err := m.propose(ctx, state.TrustChange{Switch: &state.AuthoritySwitch{To: next}}); err != nil {
		return err
	}
	m.cfg.Logger.Info("the cluster has a new certificate authority", "authority", want)
	return m.awaitSwitch(ctx, next)
}

func (m *Member) awaitSwitch(ctx context.Context, authority []byte) error {
	want := fingerprintOf(authority)
	return m.awaitNodes(ctx, "still shows its old certificate", func(r *Report) bool { return r.Authority == want })
}

// nextAuthority returns the certificate of the announced authority. It announces another one if the
// first is not pair, is known to a removed node, or was lost with the node that made it.
func (m *Member) nextAuthority(ctx context.Context, pair *AuthorityPair) ([]byte, error) {
	if err := errors.Join(m.Save(), m.catchUp(ctx)); err != nil {
		return nil, err
	}
	h, t := m.held.Load(), m.Trust()
	if t.Prepared() && is(h.next, t.Next.To) && (pair == nil || bytes.Equal(pair.Cert, t.Next.To)) {
		return t.Next.To, nil
	}
	if h.authority == nil {
		return nil, errNoCertificate
	}
	a, err := successor(t, pair)
	if err != nil {
		return nil, err
	}
	if pair, err = PairOf(a); err != nil {
		return nil, err
	}
	endorsement, err := h.sign(withRole(pki.Template("next authority", authorityLife), roleSuccessor, ""), a.Cert.PublicKey)
	if err != nil {
		return nil, err
	}
	// Saved first, agreed next, shared last: a node that is removed before must not get the key.
	if err := m.change(func(r *record) { r.Proposed = pair }); err != nil {
		return nil, err
	}
	announcement := &state.Rotation{From: h.authority.Cert.Raw, To: pair.Cert, Endorsement: endorsement, Removals: t.Removals()}
	if err := m.propose(ctx, state.TrustChange{Announce: announcement}); err != nil {
		return nil, err
	}
	return pair.Cert, m.Save()
}

// successor opens pair, or creates an authority if pair is nil.
func successor(t *state.Trust, pair *AuthorityPair) (*pki.Authority, error) {
	if pair == nil {
		key, err := pki.NewKey()
		if err != nil {
			return nil, err
		}
		return pki.NewSuccessor(key, authorityName(key)+rotatedSuffix, authorityLife, authorityOf(t))
	}
	a, err := pair.openValid()
	if err != nil {
		return nil, err
	}
	used := slices.Concat(t.Abandoned, t.Authorities())
	if t.Next != nil && !t.Prepared() {
		used = append(used, t.Next.To)
	}
	if slices.ContainsFunc(used, func(cert []byte) bool { return fingerprintOf(cert) == Fingerprint(a.Cert.PublicKey) }) {
		return nil, refuse(state.Exists, "the cluster has used this authority's key before: create a new one with `sheep tls init`")
	}
	return a, nil
}

// awaitNodes returns nil once all nodes in service are ready.
func (m *Member) awaitNodes(ctx context.Context, lacks string, ready func(*Report) bool) error {
	for end := time.Now().Add(rotationWait); ; {
		reports := m.reportsInService(ctx)
		i := slices.IndexFunc(reports, func(r Report) bool { return !ready(&r) })
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case i < 0:
			return nil
		case time.Now().After(end) && reports[i].Authority == "":
			return refuse(state.Busy, "node %s does not answer (%s): repair or stop it, and repeat the command", reports[i].Addr, reports[i].Fault)
		case time.Now().After(end):
			return refuse(state.Busy, "node %s %s: check its log, its clock and its free space, and repeat the command", reports[i].Addr, lacks)
		}
		wait.Sleep(ctx, retryPause)
	}
}

// keepKeys picks, among the keys that the node has or is offered, those of the list's authority and
// of the next one. If it lacks the first, it keeps the newest older one: a node that has lost touch
// with all holders of the key must still be able to sign its certificate.
func (r *record) keepKeys(offered ...[]byte) {
	if r.Trust == nil {
		return
	}
	keys := slices.Concat([][]byte{r.AuthorityKey, r.NextKey}, offered, r.FormerKeys)
	if r.Proposed != nil {
		keys = append(keys, r.Proposed.Key)
	}
	if _, key := newestAuthority(r.Trust.Authorities(), keys...); key != nil {
		r.AuthorityKey = key
	}
	r.NextKey = nil
	if r.Trust.Next != nil {
		_, r.NextKey = newestAuthority([][]byte{r.Trust.Next.To}, keys...)
	}
	if r.Proposed != nil && (bytes.Equal(r.Proposed.Key, r.AuthorityKey) || bytes.Equal(r.Proposed.Key, r.NextKey)) {
		r.Proposed = nil
	}
}

// newestAuthority opens the last of certs that one of keys belongs to; nil if there is none.
func newestAuthority(certs [][]byte, keys ...[]byte) (*pki.Authority, []byte) {
	for _, cert := range slices.Backward(certs) {
		for _, key := range keys {
			if a, err := (AuthorityPair{cert, key}).open(); err == nil {
				return a, key
			}
		}
	}
	return nil, nil
}

// is reports whether a, which may be nil, has this certificate.
func is(a *pki.Authority, cert []byte) bool { return a != nil && bytes.Equal(a.Cert.Raw, cert) }

// fingerprintOf is the Fingerprint of a certificate's key; "" if der is no certificate.
func fingerprintOf(der []byte) string {
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return ""
	}
	return Fingerprint(cert.PublicKey)
}

// Issuers are all authorities whose client certificates the cluster accepts: the abandoned and the
// former ones, the current one and the next. Such a certificate has rights only if the cluster map
// lists its key, so the key of a former authority is of no use. t may be nil.
func Issuers(t *state.Trust) (list []*x509.Certificate) {
	if t == nil {
		return nil
	}
	all := slices.Concat(t.Abandoned, t.Authorities())
	if t.Next != nil {
		all = append(all, t.Next.To)
	}
	for _, der := range all {
		if cert, err := x509.ParseCertificate(der); err == nil {
			list = append(list, cert)
		}
	}
	return list
}

// Retired reports whether an authority was the cluster's or was meant to be, and is now neither the
// current one nor the next. Removed nodes may have its key. t may be nil.
func Retired(t *state.Trust, authority *x509.Certificate) bool {
	key := Fingerprint(authority.PublicKey)
	if t == nil || slices.Contains(Bundle(t), key) {
		return false
	}
	return strings.HasSuffix(authority.Subject.CommonName, rotatedSuffix) ||
		slices.ContainsFunc(Issuers(t), func(a *x509.Certificate) bool { return Fingerprint(a.PublicKey) == key })
}

// IssuerOf finds the one of Issuers that has signed cert; nil if there is none.
func IssuerOf(t *state.Trust, cert *x509.Certificate) *x509.Certificate {
	for _, a := range slices.Backward(Issuers(t)) {
		if bytes.Equal(cert.RawIssuer, a.RawSubject) && cert.CheckSignatureFrom(a) == nil {
			return a
		}
	}
	return nil
}

// latest follows the endorsements that begin at the authority with this fingerprint. It returns the
// last authority that they lead to; nil if there is none. The rotations need not be trustworthy.
func latest(fingerprint string, rotations []state.Rotation) (last *x509.Certificate) {
	trusted := map[string]bool{fingerprint: true}
	for _, r := range rotations {
		from, err1 := x509.ParseCertificate(r.From)
		to, err2 := x509.ParseCertificate(r.To)
		endorsement, err3 := x509.ParseCertificate(r.Endorsement)
		if errors.Join(err1, err2, err3) != nil || !trusted[Fingerprint(from.PublicKey)] {
			continue
		}
		// Without the role, any user's certificate would endorse that user's key.
		if role, _ := roleOf(endorsement); role == roleSuccessor && endorsement.CheckSignatureFrom(from) == nil &&
			bytes.Equal(endorsement.RawSubjectPublicKeyInfo, to.RawSubjectPublicKeyInfo) {
			trusted[Fingerprint(to.PublicKey)], last = true, to
		}
	}
	return last
}
