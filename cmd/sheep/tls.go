package main

import (
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/internal/app/certs"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
)

const (
	defaultDays = 3650
	daysMax     = 36500
)

var (
	daysFlag         = &cli.IntFlag{Name: "days", Value: defaultDays, Usage: "validity period in days"}
	hostsFlag        = &cli.StringFlag{Name: "host", Usage: "the server's host names and addresses, as `NAME,ADDRESS,...` (default: this machine's name, localhost, 127.0.0.1, ::1)"}
	authorityDirFlag = &cli.StringFlag{Name: "dir", Value: certs.DefaultDir, Usage: "`DIR` that contains the certificate authority"}
)

func (s *shell) tlsCommand() *command {
	return &command{Command: cli.Command{Name: "tls", Usage: "manage your own certificates for NBD over TLS (the cluster's: access certificate)"}, Topic: "Security",
		Below: []*command{
			{Command: cli.Command{Name: "init", Usage: "create a certificate authority, a server certificate and a client certificate", Action: s.tlsInit,
				Flags: []cli.Flag{hostsFlag, daysFlag, jsonFlag(),
					&cli.StringFlag{Name: "client", Value: "client", Usage: "`NAME` in the client certificate, as used by --nbd-tls-access"}}},
				Args: []argument{optional(certsArg)}, Examples: []string{"sheep tls init --host node1,10.0.0.1"}},
			{Command: cli.Command{Name: "server", Usage: "issue a server certificate", Action: s.tlsServer, Flags: []cli.Flag{authorityDirFlag, hostsFlag, daysFlag, jsonFlag()}},
				Args: []argument{certsOutArg}, Values: values{"dir": cmdline.Dirs}, Examples: []string{"sheep tls server ./node2 --host node2,10.0.0.2"}},
			{Command: cli.Command{Name: "client", Usage: "issue a client certificate", Action: s.tlsClient, Flags: []cli.Flag{authorityDirFlag, daysFlag, jsonFlag()}},
				Args: []argument{{Name: "NAME", Help: "the client's name in its certificate", Complete: cmdline.Nothing}, certsOutArg}, Values: values{"dir": cmdline.Dirs},
				Examples: []string{"sheep tls client web1 ./web1"}},
			{Command: cli.Command{Name: "show", Usage: "list the certificates in a directory", Action: s.tlsShow, Flags: []cli.Flag{
				&cli.BoolFlag{Name: "raw", Aliases: []string{"r"}, Usage: "print one record per line"}, jsonFlag()}},
				Args: []argument{optional(certsArg)}, Examples: []string{"sheep tls show"}},
		}}
}

// validDays reads --days.
func validDays(c *cli.Context) (time.Duration, error) {
	days := c.Int("days")
	if days < 1 || days > daysMax {
		return 0, usagef("Invalid --days %d: use 1 to %d", days, daysMax)
	}
	return time.Duration(days) * 24 * time.Hour, nil
}

// serverHosts reads --host.
func serverHosts(c *cli.Context) (hosts []string) {
	for host := range strings.SplitSeq(c.String("host"), ",") {
		if host = strings.Trim(strings.TrimSpace(host), "[]"); host != "" {
			hosts = append(hosts, host)
		}
	}
	if len(hosts) > 0 {
		return hosts
	}
	if name, err := os.Hostname(); err == nil && name != "localhost" && strings.Trim(name, "()") == name {
		hosts = append(hosts, name)
	}
	return append(hosts, "localhost", "127.0.0.1", "::1")
}

func dirArgument(c *cli.Context) string {
	if c.NArg() == 1 {
		return c.Args().First()
	}
	return certs.DefaultDir
}

func (s *shell) tlsInit(c *cli.Context) error {
	dir := dirArgument(c)
	valid, err := validDays(c)
	if err != nil {
		return err
	}
	hosts := serverHosts(c)
	a, err := certs.NewAuthority(dir, "Sheepdog CA", valid)
	if err != nil {
		return err
	}
	if err := a.Issue(dir, certs.Server, hosts[0], hosts, valid); err != nil {
		return err
	}
	if err := a.Issue(dir, certs.Client, c.String("client"), nil, valid); err != nil {
		return err
	}
	s.printf("Created a certificate authority, a certificate for the server %s and one for the client %s in %s.\n\n", strings.Join(hosts, ", "), c.String("client"), dir)
	s.printf("Start a server:  sheep daemon --nbd HOST --nbd-tls require --nbd-tls-verify --nbd-tls-dir %s\n", dir)
	s.printf("Connect:         nbdinfo 'nbds://%s/NAME?tls-certificates=%s'\n", hosts[0], dir)
	s.printf("                 qemu ... -object tls-creds-x509,id=t,endpoint=client,dir=%s -drive driver=nbd,host=%s,export=NAME,tls-creds=t\n", dir, hosts[0])
	s.printf("Add a server:    sheep tls server OUT-DIR --dir %s --host NAME,ADDRESS\n", dir)
	s.printf("Add a client:    sheep tls client NAME OUT-DIR --dir %s\n", dir)
	s.printf("Do not copy ca-key.pem to servers or clients: anyone who has it can issue certificates.\n")
	return s.printPath(c, dir)
}

func (s *shell) tlsServer(c *cli.Context) error {
	hosts := serverHosts(c)
	return s.issue(c, c.Args().First(), certs.Server, hosts[0], hosts)
}

func (s *shell) tlsClient(c *cli.Context) error {
	return s.issue(c, c.Args().Get(1), certs.Client, c.Args().First(), nil)
}

func (s *shell) issue(c *cli.Context, out, kind, name string, hosts []string) error {
	valid, err := validDays(c)
	if err != nil {
		return err
	}
	a, err := certs.OpenAuthority(c.String("dir"))
	if err != nil {
		return err
	}
	if err := a.Issue(out, kind, name, hosts, valid); err != nil {
		return err
	}
	s.printf("Issued a certificate for the %s %s in %s.\n", kind, name, out)
	return s.printPath(c, out)
}

func (s *shell) tlsShow(c *cli.Context) error {
	dir := dirArgument(c)
	list, err := certs.Show(dir)
	if err != nil {
		return err
	}
	if style(c) == output.JSON {
		return output.Value(s.out, list)
	}
	for _, i := range list {
		hosts := strings.Join(i.Hosts, ",")
		if style(c) == output.Raw {
			s.printf("%s %d %q %q %q\n", i.File, i.Until.Unix(), i.Name, hosts, i.Trust)
			continue
		}
		text := fmt.Sprintf("%-16s until %s  %s", i.File, i.Until.Local().Format("2006-01-02"), i.Name)
		if hosts != "" && hosts != i.Name {
			text += " (" + hosts + ")"
		}
		if i.Trust != "ok" {
			text += "  " + strings.ToUpper(i.Trust)
		}
		s.printf("%s\n", text)
	}
	return nil
}
