package admin

import (
	"context"
	"crypto/x509"
	"io/fs"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/audit"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/monitor"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

const (
	// userCertificateLife can be long, because each use is checked against the table.
	userCertificateLife   = 10 * 365 * 24 * time.Hour
	serverCertificateLife = 365 * 24 * time.Hour
	loginBytesMax         = 4096
	loginTimeout          = 10 * time.Second
	recordTimeout         = 5 * time.Second
)

var errNotSecure = manage.Refuse(fs.ErrInvalid, manage.NotSecure, "this cluster is not secure, so it has no users and no audit log")

func (s *Server) accessRoutes() []route {
	return []route{
		{pattern: "GET /v1/access", id: "getAccess", need: access.Client, answer: report(local{s}.Access), out: manage.AccessTable{},
			summary: "The users and their rights; a user below an operator sees only itself"},
		{pattern: "POST /v1/login", id: "login", need: access.Anybody, harmless: true, answer: s.postLogin, in: manage.LoginRequest{}, out: manage.Signed{},
			summary: "Get the client certificate for a token's public key",
			query:   []param{{"stored", "1: the caller has this token, and keeps the certificate in files; a rotation then lists it"}}},
		{pattern: "POST /v1/server-certificate", id: "signServer", need: access.Administrator, answer: withBody(proposeWait, s.postServerCertificate),
			in: manage.ServerCertificateRequest{}, out: manage.Signed{}, summary: "Get a certificate for an NBD server, such as sheep-nbd"},
		{pattern: "GET /v1/audit", id: "getAudit", need: access.Operator, answer: s.getAudit, out: manage.AuditLog{},
			summary: "The audit log of all nodes, oldest first", query: auditQuery},
	}
}

// authority is the certificate of the cluster's authority.
func (s *Server) authority(ctx context.Context) (*x509.Certificate, error) {
	if visitOf(ctx) == nil {
		return nil, errNotSecure
	}
	if cert := s.gate.Member.Authority(); cert != nil {
		return cert, nil
	}
	return nil, s.errNoMap()
}

func (l local) Access(ctx context.Context) (manage.AccessTable, error) {
	s := l.s
	authority, err := s.authority(ctx)
	if err != nil {
		return manage.AccessTable{}, err
	}
	m, err := s.newest(ctx)
	if err != nil {
		return manage.AccessTable{}, err
	}
	table := manage.AccessTable{Access: m.Access, Authority: trust.Fingerprint(authority.PublicKey), Enforced: s.gate.Security() == state.RequireTLS}
	table.Users = append([]*state.User{}, visible(ctx, m).Access.Users...)
	return table, nil
}

func (s *Server) postLogin(w http.ResponseWriter, r *http.Request) (any, error) {
	if _, err := s.authority(r.Context()); err != nil {
		return nil, err
	}
	var q manage.LoginRequest
	http.NewResponseController(w).SetReadDeadline(time.Now().Add(loginTimeout))
	r.Body = http.MaxBytesReader(w, r.Body, loginBytesMax)
	if err := body(w, r, &q); err != nil {
		return nil, err
	}
	key, err := x509.ParsePKIXPublicKey(q.PublicKey)
	if err != nil {
		return nil, refuse(fs.ErrInvalid, "the field publicKey takes a key in PKIX form")
	}
	c := &access.Caller{Identity: trust.Identity{Kind: trust.Client, Name: q.User, Key: trust.Fingerprint(key)}, From: r.RemoteAddr, Via: "http"}
	if _, err := s.gate.Rights(s.node.Map(), c); err != nil {
		return nil, s.refusal(c, audit.Entry{Action: "login"}, err)
	}
	t := s.gate.Member.Trust()
	// Anybody may log in with a public key, but only its owner changes the cluster map.
	if owner := visitOf(r.Context()).caller; r.URL.Query().Get("stored") == "" || owner.Kind != trust.Client || owner.Key != c.Key {
		cert, err := s.gate.Member.SignClient(q.User, key, userCertificateLife)
		if err != nil {
			return nil, err
		}
		return signed(t, cert)
	}
	cert, err := s.gate.Member.SignStored(q.User, key, userCertificateLife, trust.Bundle(t))
	if err != nil {
		return nil, err
	}
	s.recordIssued(r.Context(), t, state.Issued{User: q.User, Token: state.UserToken{Key: c.Key}.ID(), Until: time.Now().Add(userCertificateLife)})
	return signed(t, cert)
}

// signed adds to a certificate the authorities that its holder needs.
func signed(t *state.Trust, der []byte) (manage.Signed, error) {
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return manage.Signed{}, err
	}
	issuer := trust.IssuerOf(t, cert)
	if issuer == nil {
		return manage.Signed{}, refuse(manage.ErrStarting, "this node is changing its certificate authority: try again")
	}
	s, bundle := manage.Signed{Certificate: der, Authority: issuer.Raw}, trust.Bundle(t)
	for _, a := range trust.Issuers(t) {
		switch {
		case a.Equal(issuer):
		case slices.Contains(bundle, trust.Fingerprint(a.PublicKey)):
			s.Also = append(s.Also, a.Raw)
		default:
			s.Former = append(s.Former, a.Raw)
		}
	}
	return s, nil
}

// recordIssued remembers a directory of certificates for the next rotation. The certificates are
// valid without that, so a cluster without a quorum still issues them.
func (s *Server) recordIssued(ctx context.Context, t *state.Trust, c state.Issued) {
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	c.Trusts = trust.Bundle(t)
	if err := s.gate.Member.RecordIssued(ctx, c); err != nil {
		s.log.Warn("a new certificate was not recorded, so a rotation of the authority may not list it", "user", c.User, "hosts", c.Hosts, "err", err,
			"next", "repeat `sheep access certificate`")
	}
}

func (s *Server) postServerCertificate(ctx context.Context, q manage.ServerCertificateRequest) (any, error) {
	if _, err := s.authority(ctx); err != nil {
		return nil, err
	}
	note(ctx, strings.Join(q.Hosts, ","))
	key, err := x509.ParsePKIXPublicKey(q.PublicKey)
	if err != nil || len(q.Hosts) == 0 {
		return nil, refuse(fs.ErrInvalid, "a server's certificate needs hosts, and a public key in PKIX form")
	}
	t := s.gate.Member.Trust()
	cert, err := s.gate.Member.SignServer(q.Hosts, key, serverCertificateLife)
	if err != nil {
		return nil, err
	}
	hosts := strings.Join(q.Hosts, ",") // the cluster map takes 255 bytes, and host names are ASCII
	s.recordIssued(ctx, t, state.Issued{Hosts: hosts[:min(len(hosts), 255)], Until: time.Now().Add(serverCertificateLife)})
	return signed(t, cert)
}

// spread waits until the nodes in service have applied a change, so that it holds everywhere when
// its proposer hears of it. A node that is cut off for longer loses its lease.
func (s *Server) spread(ctx context.Context, index uint64) {
	ctx, cancel := context.WithTimeout(ctx, fanOutWait)
	defer cancel()
	s.node.Wait(ctx, index)
	monitor.Each(monitor.NodesOf(s.node.Map()), func(_ int, n *manage.Node) {
		for n.ID != s.node.ID() && n.State != "down" {
			if answer, err := s.peer(n.Addr()).Node(ctx); err != nil || answer.Self == nil || answer.Self.Index >= index {
				return
			}
			time.Sleep(10 * time.Millisecond)
		}
	})
}
