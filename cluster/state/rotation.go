package state

import (
	"bytes"
	"slices"
	"time"
)

// The certificate authority is replaced in two steps (docs/design/trust.md):
//
//	Announce   Trust.Next names the new authority. Nodes fetch its key, and accept its certificates.
//	Switch     It becomes Trust.Authority, and nodes sign with it.

// Rotation is one replacement of the certificate authority. All certificates are in DER.
type Rotation struct {
	From []byte `json:"from"` // the authority that endorses To
	To   []byte `json:"to"`
	// Endorsement is a certificate that From has signed for the key of To. With it, a client that
	// knows only From can verify To.
	Endorsement []byte `json:"endorsement"`
	// Removals is Trust.Removals at the announcement. Those nodes never had the key of To.
	Removals int       `json:"removals"`
	Time     time.Time `json:"time"` // of the last step
}

// Issued records a directory of certificates that the cluster has given to a user or an NBD server.
type Issued struct {
	User  string `json:"user,omitempty"`
	Token string `json:"token,omitempty"` // the id of the user's token
	Hosts string `json:"hosts,omitempty"` // of a server, separated by commas
	// Trusts are the fingerprints of the authorities in the directory.
	Trusts []string  `json:"trusts"`
	Until  time.Time `json:"until"`
}

const (
	rotationsMax = 200  // a token that is older than all recorded rotations cannot follow
	issuedMax    = 2000 // beyond that, the oldest record is dropped
	trustsMax    = 4
)

// Authorities are the certificates of all recorded authorities, oldest first. The last one is
// Authority.
func (t *Trust) Authorities() [][]byte {
	if len(t.Rotations) == 0 {
		return [][]byte{t.Authority}
	}
	list := [][]byte{t.Rotations[0].From}
	for _, r := range t.Rotations {
		list = append(list, r.To)
	}
	return list
}

// Removals counts the nodes that were ever removed, replaced or expelled.
func (t *Trust) Removals() (n int) {
	for _, k := range t.Keys {
		if k.Removed {
			n++
		}
	}
	return n
}

// Exposed counts the removed nodes that may have the key of the current authority.
func (t *Trust) Exposed() int {
	if len(t.Rotations) == 0 {
		return t.Removals()
	}
	return t.Removals() - t.Rotations[len(t.Rotations)-1].Removals
}

// Prepared reports whether a next authority is announced, and no removed node has its key.
func (t *Trust) Prepared() bool { return t.Next != nil && t.Next.Removals == t.Removals() }

// announce replaces an earlier announcement, whose key may have been lost with its maker. That
// authority stays on record, because directories of certificates may trust it.
func (e *edit) announce(r Rotation) *Error {
	t := e.m.Trust
	known := func(cert []byte) bool {
		return slices.ContainsFunc(t.Authorities(), func(a []byte) bool { return bytes.Equal(a, cert) })
	}
	switch {
	case t.Mode < PreferTLS:
		return refuse(Invalid, "at step accept, `sheep cluster secure accept -f` replaces the authority")
	case min(len(r.To), len(r.Endorsement)) == 0 || max(len(r.To), len(r.Endorsement)) > derBytesMax || !known(r.From):
		return refuse(Invalid, "the new authority or its endorsement is missing or too long")
	case known(r.To) || slices.ContainsFunc(t.Abandoned, func(a []byte) bool { return bytes.Equal(a, r.To) }):
		return refuse(Exists, "the cluster has used this authority before")
	case r.Removals != t.Removals():
		return refuse(Stale, "a node was removed during the rotation")
	}
	r.Time = e.now
	t = e.trust()
	if t.Next != nil && !bytes.Equal(t.Next.To, r.To) {
		t.Abandoned = append(slices.Clone(t.Abandoned[max(0, len(t.Abandoned)+1-rotationsMax):]), t.Next.To)
	}
	t.Next = &r
	return nil
}

func (e *edit) switchAuthority(c *AuthoritySwitch) *Error {
	switch t := e.m.Trust; {
	case bytes.Equal(t.Authority, c.To):
		return nil
	case t.Next == nil || !bytes.Equal(t.Next.To, c.To):
		return refuse(Busy, "another rotation has begun meanwhile")
	case !t.Prepared():
		return refuse(Stale, "a node was removed during the rotation")
	}
	t := e.trust()
	done := *t.Next
	done.Time = e.now
	t.Rotations = append(slices.Clone(t.Rotations[max(0, len(t.Rotations)+1-rotationsMax):]), done)
	t.Authority, t.Next = done.To, nil
	return nil
}

// AuthoritySwitch makes the announced authority the current one.
type AuthoritySwitch struct{ To []byte }

// recordIssued replaces the record of the same holder, and drops those that no longer count.
func (e *edit) recordIssued(c Issued) *Error {
	tooLong := func(s string) bool { return len(s) > wordBytesMax }
	if len(c.Trusts) > trustsMax || slices.ContainsFunc(append([]string{c.User, c.Token, c.Hosts}, c.Trusts...), tooLong) {
		return refuse(Invalid, "the description of the certificate is too long")
	}
	c.Until = normal(c.Until)
	t := e.trust()
	kept := slices.DeleteFunc(slices.Clone(t.Issued), func(old Issued) bool {
		return old.User == c.User && old.Token == c.Token && old.Hosts == c.Hosts || !e.m.StillValid(old, e.now)
	})
	t.Issued = append(kept[max(0, len(kept)+1-issuedMax):], c)
	return nil
}

// StillValid reports whether a certificate has neither expired nor lost its token.
func (m *Map) StillValid(c Issued, now time.Time) bool {
	if c.User == "" || now.After(c.Until) {
		return !now.After(c.Until)
	}
	u := m.Access.User(c.User)
	return u != nil && slices.ContainsFunc(u.Tokens, func(t UserToken) bool {
		return t.ID() == c.Token && (t.Until.IsZero() || now.Before(t.Until))
	})
}
