package manage

import (
	"context"
	"crypto/x509"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/audit"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// AccessTable is the table of users, as far as the caller may see it.
type AccessTable struct {
	state.Access
	Authority string `json:"authority" description:"SHA-256 of the authority's public key"`
	Enforced  bool   `json:"enforced" description:"false: connections without TLS still have all rights"`
}

// LoginRequest asks for the certificate of a token's key. It holds no secret, and the certificate
// is useless without the token.
type LoginRequest struct {
	User      string `json:"user" required:"true"`
	PublicKey []byte `json:"publicKey" required:"true" description:"PKIX, DER"`
}

// ServerCertificateRequest asks for the certificate of an NBD server.
type ServerCertificateRequest struct {
	Hosts     []string `json:"hosts" required:"true" description:"its names and addresses"`
	PublicKey []byte   `json:"publicKey" required:"true" description:"PKIX, DER"`
}

// Signed is a new certificate and that of its authority, both in DER.
type Signed struct {
	Certificate []byte   `json:"certificate"`
	Authority   []byte   `json:"authority"`
	Also        [][]byte `json:"also,omitempty" description:"during a rotation, the other authority that the holder should trust"`
	Former      [][]byte `json:"former,omitempty" description:"the cluster's other authorities, which it should not trust"`
}

// Access asks for the table of users.
func (c *Client) Access(ctx context.Context) (AccessTable, error) {
	return fetch[AccessTable](ctx, c, http.MethodGet, "/v1/access", nil)
}

// Login asks for the certificate of a token.
func (c *Client) Login(ctx context.Context, t *access.Token) (Signed, error) {
	return c.login(ctx, t, "/v1/login")
}

// StoredLogin is Login for a certificate that is kept in files. If c has the token's credentials,
// the cluster records that, and lists the user when a rotation outdates the files.
func (c *Client) StoredLogin(ctx context.Context, t *access.Token) (Signed, error) {
	return c.login(ctx, t, "/v1/login?stored=1")
}

func (c *Client) login(ctx context.Context, t *access.Token, path string) (Signed, error) {
	var s Signed
	key, err := x509.MarshalPKIXPublicKey(t.Key.Public())
	if err != nil {
		return s, err
	}
	return s, c.Call(ctx, http.MethodPost, path, LoginRequest{t.User, key}, &s)
}

// ServerCertificate asks for the certificate of an NBD server.
func (c *Client) ServerCertificate(ctx context.Context, q ServerCertificateRequest) (Signed, error) {
	return fetch[Signed](ctx, c, http.MethodPost, "/v1/server-certificate", q)
}

// AuditLog is the answer of /v1/audit.
type AuditLog struct {
	Entries []audit.Entry `json:"entries"`
	Missing []string      `json:"missing,omitempty" description:"the nodes whose entries are missing, and why"`
}

// Audit asks for the audit log of all nodes. The filter needs a limit.
func (c *Client) Audit(ctx context.Context, f audit.Filter) (AuditLog, error) {
	return c.audit(ctx, f, "")
}

// OwnAudit is Audit for the entries of this node alone.
func (c *Client) OwnAudit(ctx context.Context, f audit.Filter) (AuditLog, error) {
	return c.audit(ctx, f, "1")
}

func (c *Client) audit(ctx context.Context, f audit.Filter, self string) (AuditLog, error) {
	q := url.Values{"user": {f.User}, "vdi": {f.VDI}, "kind": {string(f.Kind)}, "since": {f.Since.Format(time.RFC3339Nano)},
		"limit": {strconv.Itoa(f.Limit)}, "self": {self}}
	return fetch[AuditLog](ctx, c, http.MethodGet, "/v1/audit?"+q.Encode(), nil)
}
