package main

import (
	"cmp"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
)

const rotateHelp = "Every node has the authority's key, and keeps it when it is removed. This command replaces the authority while the cluster serves. " +
	"Nodes, tokens and sheep-nbd follow automatically, also nodes that are down. It lists the certificates that must be renewed. " +
	"If it is interrupted, run it again."

func (s *shell) rotateCommand() *command {
	return &command{Command: cli.Command{Name: "rotate-ca", Usage: "replace the certificate authority of a secure cluster", Description: rotateHelp, Action: s.clusterRotate,
		Flags: withAsk(
			&cli.BoolFlag{Name: "prepare", Usage: "only announce the new authority, so that certificates can be renewed before the switch"},
			authorityFlag(), forceFlag)},
		Topic: "Maintenance", Values: values{"authority": cmdline.Dirs}, Examples: []string{"sheep cluster rotate-ca", "sheep cluster rotate-ca --prepare"}}
}

func (s *shell) clusterRotate(c *cli.Context) (err error) {
	q := manage.RotateRequest{Prepare: c.Bool("prepare")}
	if q.Authority, err = authorityToTakeOver(c); err != nil {
		return err
	}
	sec, err := call(s, c, "Failed to replace the certificate authority", (*manage.Client).RotateAuthority, q)
	switch {
	case err != nil:
		return err
	case style(c) == output.JSON:
		return output.Value(s.out, sec)
	case style(c) == output.Raw:
		return s.printRenewals(c, sec.Renew)
	case q.Prepare:
		s.printf("The new certificate authority is announced. `sheep cluster rotate-ca` switches to it.\n")
	default:
		s.printf("The certificate authority was replaced.\n")
	}
	for _, n := range sec.Nodes {
		if n.Key == "" {
			s.printf("Node %s does not answer. It follows when it returns.\n", n.Addr)
		}
	}
	s.printf("curl, Prometheus and browsers need the certificate from `sheep cluster secure --json | jq -r .authority`, unless the nodes have --api-cert.\n")
	return s.printRenewals(c, sec.Renew)
}

// printRenewals lists the directories of certificates that a rotation has outdated.
func (s *shell) printRenewals(c *cli.Context, list []manage.Renewal) error {
	if len(list) == 0 {
		return nil
	}
	s.inform(c, "\nRenew these certificates: users with `sheep access certificate DIR`, servers with `sheep access certificate DIR --server HOST`.\n")
	s.inform(c, "Then restart or migrate the guests that use them.\n\n")
	var rows [][]string
	for _, r := range list {
		why := "lacks-new-authority"
		if r.Works {
			why = "trusts-old-authority"
		}
		rows = append(rows, []string{cmp.Or(r.User, "(server)"), cmp.Or(r.Token, r.Hosts), why, strings.Join(r.VDIs, ",")})
	}
	return s.printRows(c, list, rows, "User", "Token or hosts", "Reason", "Open VDIs")
}
