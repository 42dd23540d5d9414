package manage

import (
	"context"
	"net/http"
	"net/url"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

// Security is how far the cluster insists on TLS.
type Security struct {
	Step string `json:"step"` // off, accept, prefer or require
	// Warning says that anybody may do everything, and Next how to change that. Both are absent at
	// step require, and in an open cluster on loopback.
	Warning string `json:"warning,omitempty"`
	Next    string `json:"next,omitempty"`

	// These are absent in an open cluster.
	Notes          []SecurityNote `json:"notes,omitempty"`
	Loopback       string         `json:"loopback,omitempty" description:"open: local users need no credentials at an NBD port on loopback; closed: only root needs none"`
	AuthorityUntil time.Time      `json:"authorityUntil,omitzero"`
	Rotation       string         `json:"rotation,omitempty" description:"prepared: a new authority is announced, and not in use yet"`
	Exposed        int            `json:"exposed,omitempty" description:"removed nodes that may have the authority's key"`

	// Only /v1/security has these.
	// Authority is its certificate in PEM. During a rotation, that of the next one follows.
	Authority string         `json:"authority,omitempty"`
	Nodes     []NodeSecurity `json:"nodes,omitempty"`
	Renew     []Renewal      `json:"renew,omitempty" description:"only for operators and administrators"`
}

// NodeSecurity is how far a node is with TLS.
type NodeSecurity struct {
	Addr  string    `json:"addr"`
	Key   string    `json:"key,omitempty"`   // SHA-256 of its public key
	Until time.Time `json:"until,omitzero"`  // when its certificate expires
	Plain []string  `json:"plain,omitempty"` // hosts that are connected to it without TLS
	Fault string    `json:"fault,omitempty"` // why it is not ready for the next step

	Authority string    `json:"authority,omitempty"` // SHA-256 of the key that has signed its certificate
	APIUntil  time.Time `json:"apiUntil,omitzero"`   // when the certificate of --api-cert expires
}

// SecurityRequest takes a cluster to another step, or changes Loopback.
type SecurityRequest struct {
	Step      string               `json:"step"`
	Authority *trust.AuthorityPair `json:"authority,omitempty"` // accept: take this one over
	Loopback  string               `json:"loopback,omitempty" description:"open or closed; step must be empty then"`
	// accept: replace the authority; require: cut plain clients off; closed: disconnect local users
	Force bool `json:"force,omitempty"`
}

// JoinToken lets nodes join a secure cluster.
type JoinToken struct {
	ID    string    `json:"id"`
	Until time.Time `json:"until"`
	Uses  int       `json:"uses"`            // left
	Token string    `json:"token,omitempty"` // only when it is created
}

// JoinTokenRequest asks for a JoinToken.
type JoinTokenRequest struct {
	Seconds int64 `json:"seconds,omitempty"` // of its life; 3600
	Uses    int   `json:"uses,omitempty"`    // 1
}

// JoinRequest has a blank node join a secure cluster.
type JoinRequest struct {
	Token string `json:"token"`
}

// Security asks how far the cluster and each node are with TLS.
func (c *Client) Security(ctx context.Context) (Security, error) {
	return fetch[Security](ctx, c, http.MethodGet, "/v1/security", nil)
}

// Secure takes the cluster to another step.
func (c *Client) Secure(ctx context.Context, q SecurityRequest) (Security, error) {
	return fetch[Security](ctx, c, http.MethodPost, "/v1/security", q)
}

// JoinTokens lists the join tokens that still work.
func (c *Client) JoinTokens(ctx context.Context) ([]JoinToken, error) {
	return fetch[[]JoinToken](ctx, c, http.MethodGet, "/v1/join-tokens", nil)
}

// CreateJoinToken makes a join token.
func (c *Client) CreateJoinToken(ctx context.Context, q JoinTokenRequest) (JoinToken, error) {
	return fetch[JoinToken](ctx, c, http.MethodPost, "/v1/join-tokens", q)
}

// DeleteJoinToken ends a join token.
func (c *Client) DeleteJoinToken(ctx context.Context, id string) error {
	return c.Call(ctx, http.MethodDelete, "/v1/join-tokens/"+url.PathEscape(id), nil, nil)
}

// Join returns nil once the node is in service in the cluster that made the token.
func (c *Client) Join(ctx context.Context, token string) error {
	return c.Call(ctx, http.MethodPost, "/v1/join", JoinRequest{token}, nil)
}
