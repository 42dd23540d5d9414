package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/internal/app/certs"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
)

const secureHelp = "An open cluster is secured in three steps, while it keeps serving. At accept, the nodes get certificates and also accept TLS. " +
	"At prefer, they use TLS between each other and encrypt gossip. At require, every client needs credentials, and the NBD ports on loopback close to local users."

func authorityFlag() cli.Flag {
	return &cli.StringFlag{Name: "authority", DefaultText: "a new one", Usage: "use the certificate authority that sheep tls init created in `DIR`"}
}

func (s *shell) secureCommand() *command {
	return &command{Command: cli.Command{Name: "secure", Usage: "show the cluster's security, or take the next step to secure it", Description: secureHelp,
		Action: s.clusterSecure, Flags: withAsk(authorityFlag(),
			&cli.StringFlag{Name: "loopback", Usage: "`STATE` of the NBD ports on loopback: open to all local users, or closed to all but root"},
			&cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "with require or --loopback closed: disconnect the clients that lose access; with accept: replace the certificate authority"})},
		Topic: "Maintenance", Args: []argument{{Name: "STEP", Help: "accept, prefer or require", Complete: cmdline.OneOf("accept", "prefer", "require"), Optional: true}},
		Values:   values{"authority": cmdline.Dirs, "loopback": cmdline.OneOf("open", "closed")},
		Examples: []string{"sheep cluster secure", "sheep cluster secure accept", "sheep cluster secure --loopback closed"}}
}

func (s *shell) clusterSecure(c *cli.Context) error {
	q := manage.SecurityRequest{Step: c.Args().First(), Loopback: c.String("loopback"), Force: c.Bool("force")}
	switch _, ok := state.ParseSecurity(q.Step); {
	case c.IsSet("loopback") && q.Loopback != string(state.LoopbackOpen) && q.Loopback != string(state.LoopbackClosed):
		return usagef("Invalid --loopback '%s': use open or closed", q.Loopback)
	case c.IsSet("loopback") && (c.NArg() > 0 || c.IsSet("authority")):
		return usagef("sheep cluster secure: --loopback goes with no STEP and no --authority")
	case !ok && !c.IsSet("loopback") && (c.NArg() > 0 || q.Force || c.IsSet("authority")):
		return usagef("Invalid step '%s': use accept, prefer or require", q.Step)
	}
	var err error
	if q.Authority, err = authorityToTakeOver(c); err != nil {
		return err
	}
	what, op := "", (*manage.Client).Security
	change := func(a *manage.Client, ctx context.Context) (manage.Security, error) { return a.Secure(ctx, q) }
	if q.Step != "" {
		what, op = "Failed to take step "+q.Step, change
	} else if q.Loopback != "" {
		what, op = "Failed to change the NBD port on loopback", change
	}
	sec, err := request(s, c, what, op)
	if err != nil {
		return err
	}
	switch style(c) {
	case output.JSON:
		return output.Value(s.out, sec)
	case output.Raw:
		return output.Fields(s.out, sec.Step)
	}
	s.printf("Security: %s\n", cmp.Or(securityWords(&sec), "off; only this machine can reach the cluster. `sheep cluster secure accept` is step 1 of 3 to secure it"))
	s.securityNotes(&sec)
	if len(sec.Nodes) == 0 {
		return nil
	}
	all, _ := request(s, c, "", (*manage.Client).Nodes) // the table does without names
	names := manage.LabelsOf(all)
	if !sec.AuthorityUntil.IsZero() {
		s.printf("Certificate authority: expires %s\nNBD on loopback: %s\n", sec.AuthorityUntil.Local().Format(time.DateOnly), sec.Loopback)
	}
	t := output.NewTable(output.Column{Title: "Node", Width: 21}, output.Column{Title: "Key"}, output.Column{Title: "Expires"}, output.Column{Title: "State"})
	for _, n := range sec.Nodes {
		until, note := "-", "ready"
		if !n.Until.IsZero() {
			until = n.Until.Local().Format(time.DateOnly)
		}
		if len(n.Plain) > 0 {
			note = "without TLS: " + strings.Join(n.Plain, ", ")
		}
		t.Row(names.Spell(n.Addr), fmt.Sprintf("%.16s", cmp.Or(n.Key, "-")), until, cmp.Or(n.Fault, note))
	}
	s.printf("\n")
	if err := t.Write(s.out); err != nil {
		return err
	}
	return s.printRenewals(c, sec.Renew)
}

// securityNotes prints the weaknesses of a secure cluster. sec may be nil.
func (s *shell) securityNotes(sec *manage.Security) {
	if sec == nil {
		return
	}
	for _, n := range sec.Notes {
		s.printf("Warning: %s: %s\n", n.Text, n.Next)
	}
}

// securityWords is "" for an open cluster on loopback.
func securityWords(sec *manage.Security) string {
	switch {
	case requiresTLS(sec):
		return "TLS and credentials are required"
	case sec == nil || sec.Warning == "":
		return ""
	}
	return fmt.Sprintf("%s; %s: %s", sec.Step, sec.Warning, sec.Next)
}

func requiresTLS(sec *manage.Security) bool {
	return sec != nil && sec.Step == state.RequireTLS.String()
}

// authorityToTakeOver reads what --authority names; nil: nothing.
func authorityToTakeOver(c *cli.Context) (*trust.AuthorityPair, error) {
	if !c.IsSet("authority") {
		return nil, nil
	}
	if err := ownNode(c, "the authority's key"); err != nil {
		return nil, err
	}
	a, err := certs.OpenAuthority(c.String("authority"))
	if err != nil {
		return nil, fmt.Errorf("Failed to open the certificate authority: %w", err)
	}
	return a.Pair()
}

// ownNode guards a command that sends a secret to a node that has no certificate yet.
func ownNode(c *cli.Context, secret string) error {
	if err := oneNode(c); err != nil {
		return err
	}
	addr, err := address(c)
	if err != nil {
		return err
	}
	if _, own := trust.OnThisMachine(c.Context, addr); !own {
		return usagef("%s: %s would cross the network unencrypted: run this on the machine of %s", c.Command.HelpName, secret, addr)
	}
	return nil
}
