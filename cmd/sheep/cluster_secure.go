package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/internal/certs"
	"github.com/sheepdog-go/sheepdog/internal/cli/output"
)

const secureHelp = "An open cluster becomes a secure one in three steps, while it serves. At accept, the nodes get certificates and answer TLS too. " +
	"At prefer, they speak TLS with each other and encrypt gossip. At require, nobody is served without credentials."

func authorityFlag() cli.Flag {
	return &cli.StringFlag{Name: "authority", DefaultText: "a new one", Usage: "take over the certificate authority that sheep tls init made in `DIR`"}
}

func (s *shell) secureCommand() *cli.Command {
	return &cli.Command{Name: "secure", Usage: "show how secure the cluster is, or take the next step", ArgsUsage: "[STEP]", Description: secureHelp,
		Action: s.clusterSecure, Flags: withAsk(authorityFlag(),
			&cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "require: also if that cuts clients off; accept: replace the authority of that step"})}
}

func (s *shell) clusterSecure(c *cli.Context) error {
	if err := arguments(c, "[STEP]"); err != nil {
		return err
	}
	q := admin.SecurityRequest{Step: c.Args().First(), Force: c.Bool("force")}
	if _, ok := state.ParseSecurity(q.Step); !ok && (c.NArg() > 0 || q.Force || c.IsSet("authority")) {
		return usagef("Invalid step '%s': use accept, prefer or require", q.Step)
	}
	var err error
	if q.Authority, err = authorityToTakeOver(c); err != nil {
		return err
	}
	return s.ask(c, func(ctx context.Context, a *admin.Client) error {
		var sec admin.Security
		if q.Step == "" {
			sec, err = a.Security(ctx)
		} else if sec, err = a.Secure(ctx, q); err != nil {
			err = fmt.Errorf("Failed to take step %s: %w", q.Step, err)
		}
		if err != nil {
			return err
		}
		return s.printSecurity(style(c), &sec)
	})
}

func (s *shell) printSecurity(st output.Style, sec *admin.Security) error {
	switch st {
	case output.JSON:
		return output.Value(s.out, sec)
	case output.Raw:
		return output.Fields(s.out, sec.Step)
	}
	s.printf("Security: %s\n", cmp.Or(securityWords(sec), "off; only this machine reaches the cluster. `sheep cluster secure accept` is step 1 of 3 to secure it"))
	if len(sec.Nodes) == 0 {
		return nil
	}
	t := output.NewTable(output.Column{Title: "Host:Port", Width: 21}, output.Column{Title: "Key"}, output.Column{Title: "Expires"}, output.Column{Title: "State"})
	for _, n := range sec.Nodes {
		until, note := "-", "ready"
		if !n.Until.IsZero() {
			until = n.Until.Local().Format(time.DateOnly)
		}
		if len(n.Plain) > 0 {
			note = "without TLS: " + strings.Join(n.Plain, ", ")
		}
		t.Row(n.Addr, fmt.Sprintf("%.16s", cmp.Or(n.Key, "-")), until, cmp.Or(n.Fault, note))
	}
	s.printf("\n")
	return t.Write(s.out)
}

// securityWords is "" for an open cluster on loopback, and for a node of the first release.
func securityWords(sec *admin.Security) string {
	switch {
	case requiresTLS(sec):
		return "TLS and credentials are required"
	case sec == nil || sec.Warning == "":
		return ""
	}
	return fmt.Sprintf("%s; %s: %s", sec.Step, sec.Warning, sec.Next)
}

func requiresTLS(sec *admin.Security) bool {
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
		return nil, fmt.Errorf("Failed to take over the authority: %w", err)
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

// afterFormat says how other nodes join a secure cluster, or that the cluster is open. sec is what
// the node said before the format.
func (s *shell) afterFormat(c *cli.Context, sec *admin.Security, copies int) error {
	if securityWords(sec) == "" {
		return nil
	}
	return s.ask(c, func(ctx context.Context, a *admin.Client) error {
		if requiresTLS(sec) {
			return s.createJoinToken(ctx, c, a, admin.JoinTokenRequest{Uses: max(2, copies-1)})
		}
		if now, err := a.Security(ctx); err == nil {
			fmt.Fprintf(s.err, "Warning: %s: %s\n", now.Warning, now.Next)
		}
		return nil
	})
}
