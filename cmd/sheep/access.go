package main

import (
	"cmp"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/cli/output"
)

func (s *shell) accessCommand() *cli.Command {
	lifetime := &cli.StringFlag{Name: "for", DefaultText: "until it is deleted", Usage: "the token's lifetime: a `TIME` such as 12h or 90d"}
	return &cli.Command{Name: "access", Usage: "manage the users of a secure cluster, and show its audit log", Subcommands: []*cli.Command{
		{Name: "list", Usage: "list the users with their roles and grants", Flags: withAsk(), Action: s.accessList},
		{Name: "create", Usage: "create a user, and print its first token", ArgsUsage: "USER", Action: s.accessCreate,
			Flags: withAsk(&cli.StringFlag{Name: "role", Value: "client", Usage: "client, reader, operator or administrator"}, lifetime,
				&cli.StringFlag{Name: "tenant", Usage: "let the user manage the VDIs of this `TENANT`"})},
		{Name: "delete", Usage: "delete a user, revoke its tokens and certificates, and close its connections", ArgsUsage: "USER",
			Flags: withAsk(forceFlag), Action: s.accessDelete},
		{Name: "role", Usage: "change the role of a user", ArgsUsage: "USER ROLE", Flags: withAsk(), Action: s.accessRole},
		{Name: "grant", Usage: "let a user read or write VDIs, or pull mirror sets", ArgsUsage: "USER RIGHT PATTERN...", Flags: withAsk(), Action: s.accessGrant},
		{Name: "revoke", Usage: "revoke grants, also for open connections", ArgsUsage: "USER PATTERN...", Flags: withAsk(), Action: s.accessRevoke},
		{Name: "token", Usage: "manage the tokens that authenticate users", Subcommands: []*cli.Command{
			{Name: "create", Usage: "create and print another token for a user", ArgsUsage: "USER", Flags: withAsk(lifetime), Action: s.userTokenCreate},
			{Name: "import", Usage: "accept a certificate from sheep tls client as a token of the user that it names", ArgsUsage: "DIR",
				Flags: withAsk(), Action: s.userTokenImport},
			{Name: "refresh", Usage: "print your token with the cluster's current certificate authority", Flags: withAsk(), Action: s.userTokenRefresh},
			{Name: "list", Usage: "list the tokens, without their secrets", Flags: withAsk(), Action: s.userTokenList},
			{Name: "delete", Usage: "revoke a token and its certificates", ArgsUsage: "USER ID", Flags: withAsk(), Action: s.userTokenDelete},
		}},
		{Name: "certificate", Usage: "turn your token into a directory of certificates for QEMU, libnbd and curl", ArgsUsage: "DIR",
			Flags:  withAsk(&cli.StringFlag{Name: "server", Usage: "as an administrator, create a certificate for a sheep-nbd at `HOST,...` instead"}),
			Action: s.accessCertificate},
		{Name: "metrics", Usage: "set who may fetch /metrics and /v1/health", ArgsUsage: "WHO", Flags: withAsk(), Action: s.accessMetrics},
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
