package main

import (
	"cmp"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
)

var lifetimeFlag = &cli.StringFlag{Name: "for", DefaultText: "until it is deleted", Usage: "the token's lifetime: a `TIME` such as 12h or 90d"}

func (s *shell) accessCommand() *command {
	return &command{Command: cli.Command{Name: "access", Usage: "manage the users of a secure cluster, and show its audit log"}, Topic: "Security", Below: []*command{
		{Command: cli.Command{Name: "list", Usage: "list the users with their roles and grants", Flags: withAsk(), Action: s.accessList},
			Examples: []string{"sheep access list"}},
		{Command: cli.Command{Name: "create", Usage: "create a user, and print its first token", Action: s.accessCreate,
			Flags: withAsk(&cli.StringFlag{Name: "role", Value: "client", Usage: "client, reader, operator or administrator"}, lifetimeFlag,
				&cli.StringFlag{Name: "tenant", Usage: "let the user manage the VDIs of this `TENANT`"})},
			Args: []argument{{Name: "USER", Help: "a user's name", Complete: cmdline.Nothing}}, Values: values{"role": roles, "tenant": cmdline.Tenants},
			Examples: []string{"(umask 077; sheep access create host1 >host1.token)", "sheep access create alice --role operator --for 90d",
				"sheep access create acme-csi --tenant acme"}},
		{Command: cli.Command{Name: "delete", Usage: "delete a user, revoke its tokens and certificates, and close its connections", Flags: withAsk(forceFlag),
			Action: s.accessDelete},
			Args: []argument{userArg}, Examples: []string{"sheep access delete alice"}},
		{Command: cli.Command{Name: "role", Usage: "change the role of a user", Flags: withAsk(), Action: s.accessRole},
			Args: []argument{userArg, {Name: "ROLE", Help: "client, reader, operator or administrator", Complete: roles}}, Examples: []string{"sheep access role alice administrator"}},
		{Command: cli.Command{Name: "grant", Usage: "let a user read or write VDIs, or pull mirror sets", Flags: withAsk(), Action: s.accessGrant},
			Args:     []argument{userArg, {Name: "RIGHT", Help: "read, write or mirror; write includes read", Complete: cmdline.OneOf("read", "write", "mirror")}, repeated(patternArg)},
			Examples: []string{"sheep access grant host1 write 'web-*'", "sheep access grant host1 read debian:v1", "sheep access grant site-b mirror shop"}},
		{Command: cli.Command{Name: "revoke", Usage: "revoke grants, also for open connections", Flags: withAsk(), Action: s.accessRevoke},
			Args: []argument{userArg, repeated(patternArg)}, Examples: []string{"sheep access revoke host1 'web-*'"}},
		s.accessTokenCommand(), s.accessCertificateCommand(),
		{Command: cli.Command{Name: "metrics", Usage: "set who may fetch /metrics and /v1/health", Flags: withAsk(), Action: s.accessMetrics},
			Args: []argument{{Name: "WHO", Help: "everybody or readers", Complete: cmdline.OneOf("everybody", "readers")}}, Examples: []string{"sheep access metrics everybody"}},
		s.auditCommand(),
	}}
}

func (s *shell) accessList(c *cli.Context) error {
	table, err := request(s, c, "", (*manage.Client).Users)
	if err != nil {
		return err
	}
	var rows [][]string
	for _, u := range table.Users {
		patterns := map[bool][]string{}
		for _, g := range u.Grants {
			if g.Mirror {
				g.Pattern = "mirror/" + g.Pattern // no VDI has such a name
			}
			patterns[g.Write] = append(patterns[g.Write], g.Pattern)
		}
		if u.Tenant != "" {
			patterns[true] = []string{"tenant/" + u.Tenant}
		}
		if u.Operates() {
			patterns[true] = append([]string{"(all)"}, patterns[true]...)
		}
		rows = append(rows, []string{u.Name, string(u.Role), strconv.Itoa(len(u.Tokens)), strings.Join(patterns[true], ","), strings.Join(patterns[false], ",")})
	}
	err = s.printRows(c, table, rows, "User", "Role", "Tokens", "May write", "May read")
	if table.PublicMetrics && style(c) == output.Text {
		s.printf("\nEverybody may fetch /metrics and /v1/health.\n")
	}
	return err
}

// printRows prints a table, raw lines, or v as JSON.
func (s *shell) printRows(c *cli.Context, v any, rows [][]string, titles ...string) error {
	var columns []output.Column
	for _, title := range titles {
		columns = append(columns, output.Column{Title: title})
	}
	table := output.NewTable(columns...)
	for _, row := range rows {
		var fields []any
		for i, cell := range row {
			row[i] = cmp.Or(cell, "-")
			fields = append(fields, row[i])
		}
		table.Row(row...)
		table.Record(fields...)
	}
	return table.Print(s.out, style(c), v)
}

func (s *shell) accessCreate(c *cli.Context) error {
	r := manage.CreateUserRequest{User: c.Args().First(), Role: state.UserRole(c.String("role")), Tenant: c.String("tenant")}
	if c.IsSet("tenant") && r.Tenant == "" {
		return usagef("sheep access create: --tenant needs the name of a tenant")
	}
	return s.newToken(c, func(seconds int64) (manage.UserToken, error) {
		r.Seconds = seconds
		return call(s, c, "Failed to create user "+r.User, (*manage.Client).CreateUser, r)
	})
}

func (s *shell) accessDelete(c *cli.Context) error {
	r := manage.UserRequest{User: c.Args().First()}
	return perform(s, c, "Failed to delete user "+r.User, (*manage.Client).DeleteUser, r)
}

func (s *shell) accessRole(c *cli.Context) error {
	r := manage.RoleRequest{User: c.Args().First(), Role: state.UserRole(c.Args().Get(1))}
	return perform(s, c, "Failed to change the role of "+r.User, (*manage.Client).SetRole, r)
}

func (s *shell) accessGrant(c *cli.Context) error {
	r := manage.GrantRequest{User: c.Args().First(), Right: c.Args().Get(1), Patterns: c.Args().Slice()[2:]}
	return perform(s, c, "Failed to grant VDIs to "+r.User, (*manage.Client).Grant, r)
}

func (s *shell) accessRevoke(c *cli.Context) error {
	r := manage.RevokeRequest{User: c.Args().First(), Patterns: c.Args().Tail()}
	return perform(s, c, "Failed to revoke grants of "+r.User, (*manage.Client).Revoke, r)
}

func (s *shell) accessMetrics(c *cli.Context) error {
	who := c.Args().First()
	if who != "everybody" && who != "readers" {
		return usagef("Invalid argument '%s': use everybody or readers", who)
	}
	return perform(s, c, "Failed to open the metrics to "+who, (*manage.Client).SetPublicMetrics, manage.PublicMetricsRequest{Public: who == "everybody"})
}
