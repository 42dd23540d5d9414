package access

import (
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/internal/connlimit"
)

// CountAs says whom a caller's connection is counted for. All users of a tenant share one account.
// Callers without a name of their own, such as root and everybody in an open cluster, are counted
// by their address. known is false if the caller has proved nothing.
func (g *Gate) CountAs(c *Caller) (user connlimit.User, known bool) {
	r, _ := g.Rights(g.Map(), c)
	switch {
	case r.OfTenant():
		return connlimit.Tenant(r.User.Tenant), true
	case c.Kind == trust.Client && r.User != nil:
		return connlimit.User{Name: "user " + r.User.Name, Operator: !r.Limited()}, true
	case c.Kind == trust.Client:
		return user, c.Cert != nil // this node's map may not have the user yet
	}
	// Where everybody has all rights, the reserve is for the commands, and not for guests.
	user.Operator = c.Kind == trust.Local && !r.Limited() || r.Rank == Node && c.Via == "http"
	return user, r.Rank > Anybody
}
