package access

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

// LocalClient is Caller.Admitted of a client on a unix socket, or on loopback without TLS.
const LocalClient = "local"

// NBDCaller says who an NBD client is. It has connected to the address to. session is nil without
// TLS. listed says that the server has an access file, which the client has passed. The first line
// that fits counts:
//
//	unix socket                                                admitted
//	loopback without TLS, as root or an allowed user           admitted
//	loopback without TLS, as another user                      admitted unless loopback is closed
//	certificate of a user in the table                         that user
//	verified by a retired authority of the cluster             refused once TLS is required
//	verified by the server's own authority, or in its file     admitted
//	any other                                                  refused once TLS is required
func (g *Gate) NBDCaller(from, to net.Addr, session *tls.ConnectionState, listed bool) *Caller {
	c := &Caller{Identity: trust.Identity{Kind: trust.Plain}, From: "socket", Via: "nbd"}
	if from == nil || from.Network() == "unix" {
		c.Admitted = LocalClient
		return c
	}
	c.From = from.String()
	if tcp, ok := from.(*net.TCPAddr); ok && tcp.IP.IsLoopback() && session == nil {
		c.Admitted, c.Unproven = LocalClient, !g.Users.Include(from, to)
	}
	if session == nil || len(session.PeerCertificates) == 0 {
		return c
	}
	m, cert := g.Map(), session.PeerCertificates[0]
	c.Name, c.Key, c.Cert = cert.Subject.CommonName, trust.Fingerprint(cert.PublicKey), cert
	u, foreign := m.Access.User(c.Name), verify(m, cert)
	switch {
	case foreign == nil && u != nil && u.Token(c.Key) != nil:
		c.Kind = trust.Client
	case slices.ContainsFunc(slices.Concat(session.VerifiedChains...), func(a *x509.Certificate) bool { return trust.Retired(m.Trust, a) }):
		c.Fault = fmt.Errorf("the certificate of %.64q belongs to no user, and its authority was replaced: get a new one with `sheep access certificate`", c.Name)
	case len(session.VerifiedChains) > 0 && (listed || foreign != nil):
		c.Admitted = "certificate:" + c.Name
	case foreign != nil:
		c.Fault = fmt.Errorf("the certificate of %.64q is not valid in this cluster: %w", c.Name, foreign)
	default:
		c.Fault = fmt.Errorf("the certificate of %.64q is unknown or revoked", c.Name)
	}
	return c
}

// NoteClient has `sheep cluster secure` list an NBD client of a node that would be affected by the
// step require, by closing loopback, or by a rotation of the authority. The client's token counts
// as in use meanwhile.
func (g *Gate) NoteClient(c *Caller, vdi string) (forget func()) {
	unlist := g.listClient(c, vdi)
	if r, _ := g.Rights(g.Map(), c); r.Until.IsZero() {
		return unlist
	}
	release := g.uses.hold(c.Key)
	return func() { unlist(); release() }
}

func (g *Gate) listClient(c *Caller, vdi string) (forget func()) {
	switch {
	case g.Member == nil:
	case c.Unproven:
		return g.Member.NoteClient(trust.NBDClient{VDI: vdi})
	case c.Kind == trust.Client:
		return g.Member.NoteClient(trust.NBDClient{VDI: vdi, User: c.Name, Token: state.UserToken{Key: c.Key}.ID(), Trusts: trust.Trusts(g.Member.Trust(), c.Cert)})
	case c.Admitted == "":
		host, _, _ := net.SplitHostPort(c.From)
		return g.Member.NotePlain(host)
	}
	return func() {}
}

// closedTo says that a local user may not use the NBD port on loopback.
func closedTo(m *state.Map, c *Caller) bool {
	return c.Unproven && m.Trust != nil && m.Trust.Loopback == state.LoopbackClosed
}

// verify says why the cluster does not vouch for a client's certificate. Former authorities count,
// so that users' certificates outlive a rotation.
func verify(m *state.Map, cert *x509.Certificate) error {
	roots := x509.NewCertPool()
	for _, authority := range trust.Issuers(m.Trust) {
		roots.AddCert(authority)
	}
	_, err := cert.Verify(x509.VerifyOptions{Roots: roots, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
	return err
}

// Export returns a caller's right to a disk or a snapshot, or the reason why it has none.
func (g *Gate) Export(m *state.Map, c *Caller, name, snap string) (state.Right, error) {
	r, err := g.Require(m, c, Client)
	if err != nil {
		return state.NoRight, err
	}
	if !r.Limited() {
		return state.MayWrite, nil
	}
	if right := rightTo(m, r.User, name, snap); right != state.NoRight {
		return right, nil
	}
	return state.NoRight, lacks(r.User, state.MayRead, address(name, snap))
}

// Keeps says why a caller may not go on using a VDI that it has open.
func (g *Gate) Keeps(m *state.Map, c *Caller, vid uint32, need state.Right) (Rights, error) {
	r, err := g.Require(m, c, Client)
	if v := m.VDI(vid); err == nil && r.Limited() && v != nil && r.User.RightToVDI(v) < need {
		err = lacks(r.User, need, v.Address())
	}
	return r, err
}
