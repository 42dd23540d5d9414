package main

import (
	"fmt"
	"log/slog"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/audit"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/nodes"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// parseToken reads the user's token, if there is one.
func parseToken(c *cli.Context) (*access.Token, error) {
	if c.IsSet("token-file") {
		return nodes.ReadToken(c.String("token-file"))
	}
	if c.String("address") != "" { // /etc may lie on the device that waits for this process
		return nodes.TokenIn(nodes.TokenVariable)
	}
	return nodes.Token()
}

// newGate checks this program's NBD clients by the cluster's table. Refusals go to log, and to no
// file. Close its Audit.
func newGate(agreed func() *state.Map, o *options, log *slog.Logger) *access.Gate {
	return &access.Gate{Map: agreed, Users: o.users, Audit: audit.Open(audit.Config{Logger: log})}
}

// private reports whether the door decides who may connect by TCP. In a secure cluster the gate
// does. An open cluster on a network gives its plain VDIs to everybody anyway.
func (s *service) private(o *options) bool {
	select {
	case <-s.found:
	default:
		return true
	}
	if s.err != nil {
		return true
	}
	m := s.disks.client.Map()
	onNetwork := slices.ContainsFunc(m.Nodes, func(n *state.Node) bool { return !n.Removed && !trust.Loopback(n.Addr) })
	public := onNetwork && s.disks.vdi.Encryption == nil && len(o.users) == 0
	return m.Security() < state.RequireTLS && !public
}

// checkRights says at the start what would otherwise fail with the first NBD client.
func (d *disks) checkRights(m *state.Map, o *options) error {
	if o.security.Insecure && m.Security() == state.RequireTLS {
		return usageError{fmt.Errorf("the cluster is secure: use --tls require --tls-verify instead of --insecure")}
	}
	if o.token == nil {
		return nil
	}
	name, snap := vdi.SplitName(o.target)
	right, err := d.gate.Export(m, &access.Caller{Identity: o.token.Identity()}, name, snap)
	if right == state.MayRead && snap == "" && !o.readOnly {
		return &access.Denial{Why: o.token.User + " may only read it: use -r"}
	}
	return err
}
