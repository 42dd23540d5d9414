package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/cli/output"
)

func (s *shell) accessCommand() *cli.Command {
	lifetime := &cli.StringFlag{Name: "for", DefaultText: "until it is deleted", Usage: "how long the token counts: a `TIME` such as 12h or 90d"}
	return &cli.Command{Name: "access", Usage: "who may do what in a secure cluster, and who did what", Subcommands: []*cli.Command{
		{Name: "list", Usage: "list the users with their roles and disks", Flags: withAsk(), Action: s.accessList},
		{Name: "create", Usage: "create a user, and print its first token", ArgsUsage: "USER", Action: s.accessCreate,
			Flags: withAsk(&cli.StringFlag{Name: "role", Value: "client", Usage: roleWords}, lifetime)},
		{Name: "delete", Usage: "delete a user; its tokens, certificates and connections end", ArgsUsage: "USER",
			Flags: withAsk(forceFlag), Action: s.accessDelete},
		{Name: "role", Usage: "give a user another role", ArgsUsage: "USER ROLE", Flags: withAsk(), Action: s.accessRole},
		{Name: "grant", Usage: "let a user read or write disks", ArgsUsage: "USER RIGHT PATTERN...", Flags: withAsk(), Action: s.accessGrant},
		{Name: "revoke", Usage: "take grants away, also from open connections", ArgsUsage: "USER PATTERN...", Flags: withAsk(), Action: s.accessRevoke},
		{Name: "token", Usage: "the tokens by which users prove who they are", Subcommands: []*cli.Command{
			{Name: "create", Usage: "print one more token for a user", ArgsUsage: "USER", Flags: withAsk(lifetime), Action: s.userTokenCreate},
			{Name: "import", Usage: "let a certificate from sheep tls client count as a token of the user that it names", ArgsUsage: "DIR",
				Flags: withAsk(), Action: s.userTokenImport},
			{Name: "list", Usage: "list the tokens, without their secrets", Flags: withAsk(), Action: s.userTokenList},
			{Name: "delete", Usage: "withdraw a token and its certificates", ArgsUsage: "USER ID", Flags: withAsk(), Action: s.userTokenDelete},
		}},
		{Name: "certificate", Usage: "turn your token into a directory of certificates for QEMU, libnbd and curl", ArgsUsage: "DIR",
			Flags:  withAsk(&cli.StringFlag{Name: "server", Usage: "as an administrator, make a certificate for a sheep-nbd at `HOST,...` instead"}),
			Action: s.accessCertificate},
		{Name: "metrics", Usage: "say who may fetch /metrics and /v1/health", ArgsUsage: "WHO", Flags: withAsk(), Action: s.accessMetrics},
		s.auditCommand(),
	}}
}

const roleWords = "client, reader, operator or administrator"

func roleArgument(word string) (state.UserRole, error) {
	if role := state.UserRole(word); slices.Contains(state.UserRoles, role) {
		return role, nil
	}
	return "", usagef("Invalid role '%s': use %s", word, roleWords)
}

// accessTable asks for the users, and warns if anybody can do without one.
func (s *shell) accessTable(c *cli.Context) (table admin.AccessTable, err error) {
	err = s.ask(c, func(ctx context.Context, a *admin.Client) error {
		table, err = a.Access(ctx)
		return err
	})
	if err == nil && !table.Enforced {
		fmt.Fprintln(s.err, "Warning: connections without TLS may still do everything: see `sheep cluster secure`")
	}
	return table, err
}

// changeAccess changes the table of a secure cluster.
func (s *shell) changeAccess(c *cli.Context, what string, cmd state.Command) error {
	if _, err := s.accessTable(c); err != nil {
		return fmt.Errorf("Failed to %s: %w", what, err)
	}
	return s.tell(c, "Failed to "+what, cmd, nil)
}

func (s *shell) accessList(c *cli.Context) error {
	if err := arguments(c); err != nil {
		return err
	}
	table, err := s.accessTable(c)
	if err != nil {
		return err
	}
	if style(c) == output.JSON {
		return output.Value(s.out, table)
	}
	var rows [][]string
	for _, u := range table.Users {
		patterns := map[bool][]string{}
		for _, g := range u.Grants {
			patterns[g.Write] = append(patterns[g.Write], g.Pattern)
		}
		if u.Operates() {
			patterns[true] = append([]string{"(all)"}, patterns[true]...)
		}
		rows = append(rows, []string{u.Name, string(u.Role), strconv.Itoa(len(u.Tokens)), strings.Join(patterns[true], ","), strings.Join(patterns[false], ",")})
	}
	err = s.printRows(c, rows, "User", "Role", "Tokens", "May write", "May read")
	if table.PublicMetrics && style(c) == output.Text {
		s.printf("\nEverybody may fetch /metrics and /v1/health.\n")
	}
	return err
}

// printRows prints a table, or raw lines.
func (s *shell) printRows(c *cli.Context, rows [][]string, titles ...string) error {
	var columns []output.Column
	for _, title := range titles {
		columns = append(columns, output.Column{Title: title})
	}
	table := output.NewTable(columns...)
	for _, row := range rows {
		var fields []any
		for i, cell := range row {
			row[i] = cmp.Or(printable(cell), "-")
			fields = append(fields, row[i])
		}
		if table.Row(row...); style(c) == output.Raw {
			output.Fields(s.out, fields...)
		}
	}
	if style(c) == output.Raw {
		return nil
	}
	return table.Write(s.out)
}

// printable keeps a stranger's words from steering the terminal.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if strconv.IsPrint(r) {
			return r
		}
		return '?'
	}, text)
}

func (s *shell) accessCreate(c *cli.Context) error {
	if err := arguments(c, "USER"); err != nil {
		return err
	}
	name := c.Args().First()
	if err := state.CheckUserName(name); err != nil {
		return usageError(err)
	}
	role, err := roleArgument(c.String("role"))
	if err != nil {
		return err
	}
	return s.addUserToken(c, "create user "+name, &state.SetUser{Name: name, Create: true, Role: role})
}

func (s *shell) accessDelete(c *cli.Context) error {
	if err := arguments(c, "USER"); err != nil {
		return err
	}
	name := c.Args().First()
	if err := s.confirm(c, fmt.Sprintf("Guests that use disks as %s lose them at once.", name)); err != nil {
		return err
	}
	return s.changeAccess(c, "delete user "+name, state.Command{SetUser: &state.SetUser{Name: name, Delete: true}})
}

func (s *shell) accessRole(c *cli.Context) error {
	if err := arguments(c, "USER", "ROLE"); err != nil {
		return err
	}
	name := c.Args().First()
	role, err := roleArgument(c.Args().Get(1))
	if err != nil {
		return err
	}
	return s.changeAccess(c, "change the role of "+name, state.Command{SetUser: &state.SetUser{Name: name, Role: role}})
}

func (s *shell) accessGrant(c *cli.Context) error {
	words := c.Args().Slice()
	if len(words) < 3 {
		return arguments(c, "USER", "RIGHT", "PATTERN...")
	}
	if words[1] != "read" && words[1] != "write" {
		return usagef("Invalid right '%s': use read or write", words[1])
	}
	set := &state.SetGrants{User: words[0]}
	for _, pattern := range words[2:] {
		g := state.Grant{Pattern: pattern, Write: words[1] == "write"}
		if err := g.Check(); err != nil {
			return usageError(err)
		}
		set.Grant = append(set.Grant, g)
	}
	return s.changeAccess(c, "grant disks to "+set.User, state.Command{SetGrants: set})
}

func (s *shell) accessRevoke(c *cli.Context) error {
	if c.NArg() < 2 {
		return arguments(c, "USER", "PATTERN...")
	}
	set := &state.SetGrants{User: c.Args().First(), Revoke: c.Args().Tail()}
	return s.changeAccess(c, "revoke grants of "+set.User, state.Command{SetGrants: set})
}

func (s *shell) accessMetrics(c *cli.Context) error {
	if err := arguments(c, "WHO"); err != nil {
		return err
	}
	who := c.Args().First()
	if who != "everybody" && who != "readers" {
		return usagef("Invalid word '%s': use everybody or readers", who)
	}
	return s.changeAccess(c, "give the metrics to "+who, state.Command{SetPublic: &state.SetPublic{Metrics: who == "everybody"}})
}
