package access

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

// LocalClient is Caller.Admitted of a client on a unix socket, or on loopback without TLS.
const LocalClient = "local"

// NBDCaller says who an NBD client is. session is nil without TLS. listed says that the server has
// an access file, which the client has passed. The first line that fits counts:
//
//	unix socket, or loopback without TLS                       admitted
//	certificate of a user in the table                         that user
//	verified by the server's own authority, or in its file     admitted
//	any other                                                  refused once TLS is required
func (g *Gate) NBDCaller(from net.Addr, session *tls.ConnectionState, listed bool) *Caller {
	c := &Caller{Identity: trust.Identity{Kind: trust.Plain}, From: "socket", Via: "nbd"}
	if from == nil || from.Network() == "unix" {
		c.Admitted = LocalClient
		return c
	}
	c.From = from.String()
	if tcp, ok := from.(*net.TCPAddr); ok && tcp.IP.IsLoopback() && session == nil {
		c.Admitted = LocalClient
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
	case len(session.VerifiedChains) > 0 && (listed || foreign != nil):
		c.Admitted = "certificate:" + c.Name
	case foreign != nil:
		c.Fault = fmt.Errorf("the certificate of %.64q is not valid in this cluster: %w", c.Name, foreign)
	default:
		c.Fault = fmt.Errorf("the certificate of %.64q is unknown or revoked", c.Name)
	}
	return c
}

// NoteStranger has `sheep cluster secure` list an NBD client that its last step would cut off.
func (g *Gate) NoteStranger(c *Caller) (forget func()) {
	if g.Member == nil || c.Admitted != "" || c.Kind != trust.Plain {
		return func() {}
	}
	host, _, _ := net.SplitHostPort(c.From)
	return g.Member.NotePlain(host)
}

// verify says why the cluster's authority does not vouch for a client's certificate.
func verify(m *state.Map, cert *x509.Certificate) error {
	roots := x509.NewCertPool()
	if m.Trust != nil {
		if authority, err := x509.ParseCertificate(m.Trust.Authority); err == nil {
			roots.AddCert(authority)
		}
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
