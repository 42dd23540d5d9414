package manage

import (
	"context"
	"errors"
	"net/http"

	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

// RotateRequest replaces the cluster's certificate authority.
type RotateRequest struct {
	Prepare   bool                 `json:"prepare,omitempty" description:"only announce the new authority, so that certificates can be renewed before the switch"`
	Authority *trust.AuthorityPair `json:"authority,omitempty" description:"the new authority; absent: the prepared one, or else the node creates one"`
}

// Renewal is a directory of certificates that needs to be renewed because of a rotation.
type Renewal struct {
	User  string `json:"user,omitempty"`
	Token string `json:"token,omitempty" description:"the id of the user's token"`
	Hosts string `json:"hosts,omitempty" description:"of an NBD server, separated by commas"`
	// Works is false if the directory lacks the newest authority.
	Works bool     `json:"works" description:"true: it has the newest authority, but also trusts a former one"`
	VDIs  []string `json:"vdis,omitempty" description:"open on nodes with these certificates; their guests must load the new ones"`
}

// Holder names the user or the server that has the directory.
func (r Renewal) Holder() string {
	if r.User == "" {
		return "the server at " + r.Hosts
	}
	return r.User
}

// RotateAuthority replaces the certificate authority, after confirmation. It continues a rotation
// that was interrupted or prepared. The result lists the certificates that need to be renewed.
func (c *Client) RotateAuthority(ctx context.Context, q RotateRequest) (Security, error) {
	const path = "/v1/security/rotate"
	if c.Observer.Confirm != nil {
		sec, err := fetch[Security](ctx, c, http.MethodPost, path, q)
		if !errors.Is(err, ErrUnconfirmed) {
			return sec, err
		}
		if err := c.confirm(ReasonOf(err), "%v", err); err != nil {
			return Security{}, err
		}
	}
	return fetch[Security](ctx, c, http.MethodPost, path+"?force=1", q)
}

// OutdatesCertificates is a rotation after which some clients cannot connect until their
// certificates are renewed.
const OutdatesCertificates Reason = "outdates-certificates"

// KnowsAuthority warns that a removed node has the key of the certificate authority.
const KnowsAuthority Reason = "knows-authority"
