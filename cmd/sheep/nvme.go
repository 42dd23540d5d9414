package main

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/vdi"
)

const defaultNVMePort = "4420"

func (s *shell) nvmeCommand() *command {
	return &command{Command: cli.Command{Name: "nvme", Usage: "export VDIs to hosts over NVMe/TCP"}, Topic: "Virtual disks", Below: []*command{
		{Command: cli.Command{Name: "grant", Usage: "let a host use a VDI, or read a snapshot", Action: s.nvmeGrant, Flags: withAsk(
			&cli.BoolFlag{Name: "also", Usage: "beside the hosts that have it, for a live migration or a clustered file system"},
			&cli.BoolFlag{Name: "no-auth", Usage: "exempt the host from authentication in a secure cluster"},
			&cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "do not ask if the VDI is encrypted"}, ifMatchFlag)},
			Args: []argument{exportArg, hostArg}, Examples: []string{"sheep nvme grant db nqn.2026-12.com.example:host1", "sheep nvme grant db nqn.2026-12.com.example:host2 --also"}},
		{Command: cli.Command{Name: "revoke", Usage: "end a host's grant, and wait until its requests are over", Action: s.nvmeRevoke,
			Flags: withAsk(&cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "do not ask if the host is connected"}, ifMatchFlag)},
			Args: []argument{exportArg, hostArg}, Examples: []string{"sheep nvme revoke db nqn.2026-12.com.example:host1"}},
		{Command: cli.Command{Name: "list", Usage: "list the exports with their hosts and paths", Flags: withAsk(), Action: s.nvmeList},
			Args: []argument{selectionArg}, Examples: []string{"sheep nvme list", "sheep nvme list db --json"}},
		{Command: cli.Command{Name: "move", Usage: "have another portal serve a VDI's I/O", Flags: withAsk(ifMatchFlag), Action: s.nvmeMove},
			Args: []argument{vdiArg, nodeArg}, Examples: []string{"sheep nvme move db node2"}},
		{Command: cli.Command{Name: "secret", Usage: "show or replace the secrets with which a host authenticates", Action: s.nvmeSecret, Flags: withAsk(
			&cli.BoolFlag{Name: "new", Usage: "replace them; the old ones work until the host has used the new ones"},
			&cli.BoolFlag{Name: "end-old", Usage: "refuse replaced secrets from now on, as after a theft"},
			&cli.BoolFlag{Name: "all", Usage: "instead of HOSTNQN: all hosts; --new also replaces the key that their secrets derive from"}, forceFlag)},
			Args:     []argument{optional(hostArg)},
			Examples: []string{"sheep nvme secret nqn.2026-12.com.example:host1", "sheep nvme secret --new --all", "sheep nvme secret --new --end-old nqn.2026-12.com.example:host1"}},
	}}
}

// nvmeOptions reads the daemon's --nvme and --nvme-insecure.
func nvmeOptions(c *cli.Context, o *daemon.Options) (err error) {
	o.NVMeInsecure = c.Bool("nvme-insecure")
	if address := c.String("nvme"); address != off {
		if o.NVMe, err = listenAddress(address, defaultNVMePort); err != nil {
			return err
		}
	}
	host, _, _ := net.SplitHostPort(o.NVMe)
	switch ip := net.ParseIP(host); {
	case o.NVMe == "" && o.NVMeInsecure:
		return usagef("sheep daemon: --nvme-insecure needs --nvme")
	case o.NVMe != "" && !o.NVMeInsecure && (host == "" || ip != nil && !ip.IsLoopback()): // the start checks a name
		return usagef("sheep daemon: --nvme %s: %v", o.NVMe, daemon.ErrNVMeExposed)
	}
	return nil
}

// exportArgument reads NAME[:SNAPSHOT].
func exportArgument(c *cli.Context) (name, snap string, err error) {
	if strings.HasSuffix(c.Args().First(), ":") {
		return "", "", usagef("%s: the snapshot's tag or number is missing after the colon", c.Command.HelpName)
	}
	name, snap = vdi.SplitName(c.Args().First())
	return name, snap, nil
}

func (s *shell) nvmeGrant(c *cli.Context) error {
	name, snap, err := exportArgument(c)
	if err != nil {
		return err
	}
	r := manage.GrantHostRequest{Name: name, Snapshot: snap, Host: c.Args().Get(1), Also: c.Bool("also"), NoAuth: c.Bool("no-auth")}
	x, err := call(s, c, "Failed to grant VDI "+c.Args().First(), (*manage.Client).GrantHost, r)
	if err != nil {
		return err
	}
	var addrs []string
	for _, p := range x.Portals {
		addrs = append(addrs, net.JoinHostPort(p.Address, strconv.Itoa(int(p.Port))))
	}
	switch style(c) {
	case output.JSON:
		return output.Value(s.out, x)
	case output.Raw:
		s.printf("%s %s %s\n", x.NQN, x.UUID, strings.Join(addrs, ","))
		return nil
	}
	s.printf("NQN:      %s\nDevice:   /dev/disk/by-id/nvme-uuid.%s\nPortals:  %s\n", x.NQN, x.UUID, strings.Join(addrs, " "))
	i := slices.IndexFunc(x.Portals, func(p manage.Portal) bool { return p.Up })
	switch auth := slices.ContainsFunc(x.Hosts, func(h manage.ExportHost) bool { return h.NQN == r.Host && h.Auth }); {
	case auth:
		s.printf("The host must authenticate: `sheep nvme secret %s` shows how.\n", health.Quote(r.Host))
	case i >= 0:
		s.printf("On the host: %s\n", connectAll(x.Portals[i]))
	}
	return nil
}

// connectAll is the command with which a host connects to all its exports.
func connectAll(p manage.Portal) string {
	return fmt.Sprintf("nvme connect-all -t tcp -a %s -s %d --ctrl-loss-tmo=-1", p.Address, p.Port)
}

func (s *shell) nvmeRevoke(c *cli.Context) error {
	name, snap, err := exportArgument(c)
	if err != nil {
		return err
	}
	r, what := manage.RevokeHostRequest{Name: name, Snapshot: snap, Host: c.Args().Get(1)}, "Failed to revoke VDI "+c.Args().First()
	done, err := call(s, c, what, (*manage.Client).RevokeHost, r)
	if err == nil && !done.Granted { // a mistyped name must not pass for a fence
		return &coded{exitMissing, fmt.Sprintf("%s: host %s has no grant for it; see `sheep nvme list`", what, r.Host)}
	}
	return err
}

func (s *shell) nvmeList(c *cli.Context) error {
	sel := s.selectVDIs(c, c.Args().First())
	list, err := call(s, c, "", (*manage.Client).ListExports, manage.ExportsRequest{Name: sel.name})
	if err != nil {
		return err
	}
	list = slices.DeleteFunc(list, func(x manage.Export) bool { return !sel.has(x.VDI) })
	if len(list) == 0 && sel.pattern == "" && style(c) == output.Text {
		s.printf("There are no exports: `sheep nvme grant NAME HOSTNQN` creates one.\n")
		return nil
	}
	t := output.NewTable(output.Column{Title: "Name"}, output.Column{Title: "Holder"}, output.Column{Title: "Portals"},
		output.Column{Title: "Paths"}, output.Column{Title: "Auth"}, output.Column{Title: "Host"})
	for _, x := range list {
		var portals []string
		for _, p := range x.Portals {
			portals = append(portals, p.Node)
		}
		for _, h := range x.Hosts {
			auth := "none"
			if h.Revoked {
				auth = "revoked"
			} else if h.Auth {
				auth = "chap"
			}
			holder, nodes, paths := cmp.Or(x.Holder, "-"), cmp.Or(strings.Join(portals, ","), "-"), cmp.Or(strings.Join(h.Paths, ","), "-")
			t.Row(x.Address(), holder, nodes, paths, auth, h.NQN)
			t.Record(x.Address(), holder, nodes, paths, auth, h.NQN, x.UUID)
		}
	}
	if err := t.Print(s.out, style(c), list); err != nil || style(c) != output.Text {
		return err
	}
	for _, x := range list {
		for _, fault := range x.Faults() {
			s.printf("Warning: %s.\n", fault)
		}
	}
	return nil
}

func (s *shell) nvmeMove(c *cli.Context) error {
	r := manage.MoveExportRequest{Name: c.Args().Get(0), Node: c.Args().Get(1)}
	if strings.Contains(r.Name, ":") {
		return usagef("sheep nvme move: every portal serves a snapshot, so there is nothing to move")
	}
	return perform(s, c, "Failed to move the export of VDI "+r.Name, (*manage.Client).MoveExport, r)
}

func (s *shell) nvmeSecret(c *cli.Context) (err error) {
	all, renew, end := c.Bool("all"), c.Bool("new"), c.Bool("end-old")
	host := manage.HostRequest{Host: c.Args().First()}
	switch {
	case all && (!renew && !end || c.NArg() > 0):
		return usagef("sheep nvme secret: --all needs --new or --end-old, and takes no HOSTNQN")
	case !all && c.NArg() == 0:
		return usagef("sheep nvme secret: HOSTNQN is missing%s", seeHelp("sheep nvme secret"))
	case all && renew:
		err = perform(s, c, "Failed to replace the secrets", (*manage.Client).RenewHostSecrets, struct{}{})
	case renew:
		err = s.printSecrets(c, "Failed to replace the secrets", (*manage.Client).RenewHostSecret, host)
	case !end:
		err = s.printSecrets(c, "Failed to get the secrets", (*manage.Client).HostSecrets, host)
	}
	const what = "Failed to end the old secrets"
	switch {
	case err != nil || !end:
	case all:
		err = perform(s, c, what, (*manage.Client).EndOldSecrets, struct{}{})
	default:
		err = perform(s, c, what, (*manage.Client).EndOldSecretsOf, host)
	}
	return err
}

func (s *shell) printSecrets(c *cli.Context, what string, op func(*manage.Client, context.Context, manage.HostRequest) (manage.HostSecrets, error), host manage.HostRequest) error {
	secrets, err := call(s, c, what, op, host)
	switch {
	case err != nil:
		return err
	case style(c) == output.JSON:
		return output.Value(s.out, secrets)
	case style(c) == output.Raw:
		s.printf("%s %s\n", secrets.HostSecret, secrets.ControllerSecret)
	default:
		s.printf("Add these options to `nvme connect` on the host:\n  --dhchap-secret=%s\n  --dhchap-ctrl-secret=%s\n", secrets.HostSecret, secrets.ControllerSecret)
	}
	return nil
}
