package main

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// noLimit is the value of a quota's flag that removes the limit.
const noLimit = "none"

// tenantFlags are the flags for a tenant's limits and terms.
func tenantFlags(absent string) []cli.Flag {
	return append([]cli.Flag{
		&cli.StringFlag{Name: state.SizeLimit, DefaultText: absent, Usage: "limit the sum of its VDIs' sizes to `SIZE`, or none"},
		&cli.StringFlag{Name: state.VDILimit, DefaultText: absent, Usage: "limit it to `N` VDIs, or none"},
		&cli.StringFlag{Name: state.SnapshotsLimit, DefaultText: absent, Usage: "limit it to `N` snapshots, or none"},
		&cli.StringFlag{Name: state.StoredLimit, DefaultText: absent, Usage: "let it keep no more data once it takes `SIZE` on the drives, with all copies, or none"},
	}, tenantTermFlags(absent)...)
}

func (s *shell) tenantCommand() *command {
	return &command{Command: cli.Command{Name: "tenant", Usage: "manage tenants, whose users manage their own VDIs within a quota"}, Topic: "Security", Below: []*command{
		{Command: cli.Command{Name: "list", Usage: "list the tenants with their use and their limits", Flags: withAsk(), Action: s.tenantList},
			Examples: []string{"sheep tenant list"}},
		{Command: cli.Command{Name: "create", Usage: "create a tenant, which owns the VDIs whose names begin with its name and a dot",
			Flags: withAsk(append(tenantFlags(noLimit), forceFlag)...), Action: s.tenantCreate},
			Args:     []argument{{Name: "TENANT", Help: "a tenant's name: up to 14 letters, digits, _ and -", Complete: cmdline.Nothing}},
			Examples: []string{"sheep tenant create acme --size 2T --vdis 100 --snapshots 500"}},
		{Command: cli.Command{Name: "set", Usage: "change the limits, ceilings and defaults of a tenant", Flags: withAsk(tenantFlags("unchanged")...),
			Action: s.tenantSet},
			Args: []argument{tenantArg},
			Examples: []string{"sheep tenant set acme --size 4T", "sheep tenant set acme --snapshots none", "sheep tenant set acme --stored 9T --iops 2000 --bandwidth 200M",
				"sheep tenant set acme --default-snapshots '7 daily' --may-set snapshots,backup"}},
		{Command: cli.Command{Name: "delete", Usage: "delete a tenant that has no users, and keep its VDIs", Flags: withAsk(), Action: s.tenantDelete},
			Args: []argument{tenantArg}, Examples: []string{"sheep tenant delete acme"}},
		{Command: cli.Command{Name: "host", Usage: "manage the NVMe hosts to which tenants may grant their VDIs"}, Below: []*command{
			{Command: cli.Command{Name: "list", Usage: "list the hosts of the tenants", Flags: withAsk(), Action: s.tenantHostList},
				Examples: []string{"sheep tenant host list"}},
			{Command: cli.Command{Name: "add", Usage: "let a tenant grant its VDIs to a host, and read the host's secrets", Action: s.tenantHostAdd,
				Flags: withAsk(&cli.BoolFlag{Name: "no-auth", Usage: "let the tenant exempt the host from authentication"})},
				Args: []argument{tenantArg, tenantHostArg}, Examples: []string{"sheep tenant host add acme nqn.2026-12.com.example:host1"}},
			{Command: cli.Command{Name: "remove", Usage: "take a host that has no grants from a tenant, and replace its secrets", Flags: withAsk(),
				Action: s.tenantHostRemove},
				Args: []argument{tenantArg, tenantHostArg}, Examples: []string{"sheep tenant host remove acme nqn.2026-12.com.example:host1"}},
		}},
	}}
}

// quotaOptions returns the limits that the flags set, and the keys of those that they remove.
func quotaOptions(c *cli.Context) (q state.Quota, unlimited []string, err error) {
	count := func(text string) (uint64, error) { return strconv.ParseUint(text, 10, 64) }
	for _, limit := range []struct {
		key, example string
		parse        func(string) (uint64, error)
		to           **uint64
	}{
		{state.SizeLimit, "a size such as 2T", units.ParseSize, &q.Size},
		{state.VDILimit, "a number", count, &q.VDIs},
		{state.SnapshotsLimit, "a number", count, &q.Snapshots},
		{state.StoredLimit, "a size such as 6T", units.ParseSize, &q.Stored},
	} {
		switch text := c.String(limit.key); {
		case !c.IsSet(limit.key):
		case text == noLimit:
			unlimited = append(unlimited, limit.key)
		default:
			n, err := limit.parse(text)
			if err != nil {
				return q, nil, usagef("Invalid --%s '%s': use %s, or %s", limit.key, text, limit.example, noLimit)
			}
			*limit.to = &n
		}
	}
	return q, unlimited, checkStoredUnit(c)
}

// storedBareMin is the least number of bytes that --stored takes without a unit, except for 0.
const storedBareMin = 1 << 20

// checkStoredUnit refuses a --stored whose unit was forgotten. It would purge the tenant's trash.
func checkStoredUnit(c *cli.Context) error {
	n, err := strconv.ParseUint(c.String(state.StoredLimit), 10, 64)
	if err != nil || n == 0 || n >= storedBareMin {
		return nil
	}
	line := []string{c.Command.HelpName, state.Quote(c.Args().First())}
	for _, f := range tenantFlags("") {
		if name := f.Names()[0]; name == state.StoredLimit {
			line = append(line, fmt.Sprintf("--%s %dG", name, n))
		} else if c.IsSet(name) {
			line = append(line, "--"+name, state.Quote(c.String(name)))
		}
	}
	return usagef("Invalid --stored %d: that is only %s; add a unit, as in `%s`", n, units.Count(int(n), "byte", "bytes"), strings.Join(line, " "))
}

func (s *shell) tenantCreate(c *cli.Context) (err error) {
	r := manage.CreateTenantRequest{Name: c.Args().First()}
	if r.Quota, _, err = quotaOptions(c); err != nil {
		return err
	}
	if r.Terms, err = termOptions(c); err != nil {
		return err
	}
	t, err := call(s, c, "Failed to create tenant "+r.Name, (*manage.Client).CreateTenant, r)
	return s.printTenant(c, t, err)
}

func (s *shell) tenantSet(c *cli.Context) (err error) {
	r := manage.QuotaRequest{Name: c.Args().First()}
	if r.Quota, r.Unlimited, err = quotaOptions(c); err != nil {
		return err
	}
	if r.Terms, err = termOptions(c); err != nil {
		return err
	}
	if r.Quota == (state.Quota{}) && r.Unlimited == nil && r.Terms == nil {
		return usagef("sheep tenant set: name what to change, such as a limit with --size, --vdis, --snapshots or --stored")
	}
	t, err := call(s, c, "Failed to change the quota of tenant "+r.Name, (*manage.Client).SetQuota, r)
	return s.printTenant(c, t, err)
}

func (s *shell) printTenant(c *cli.Context, t manage.Tenant, err error) error {
	if err != nil || style(c) != output.JSON {
		return err
	}
	return output.Value(s.out, t)
}

func (s *shell) tenantDelete(c *cli.Context) error {
	r := manage.TenantRequest{Name: c.Args().First()}
	return perform(s, c, "Failed to delete tenant "+r.Name, (*manage.Client).DeleteTenant, r)
}

func (s *shell) tenantHostAdd(c *cli.Context) error {
	r := manage.AddTenantHostRequest{Name: c.Args().Get(0), Host: c.Args().Get(1), NoAuth: c.Bool("no-auth")}
	err := perform(s, c, "Failed to add a host to tenant "+r.Name, (*manage.Client).AddTenantHost, r)
	if err != nil || style(c) != output.JSON {
		return err
	}
	return output.Value(s.out, hostRow{r.Name, state.TenantHost{NQN: r.Host, NoAuth: r.NoAuth}})
}

func (s *shell) tenantHostRemove(c *cli.Context) error {
	r := manage.TenantHostRequest{Name: c.Args().Get(0), Host: c.Args().Get(1)}
	return perform(s, c, "Failed to remove a host from tenant "+r.Name, (*manage.Client).RemoveTenantHost, r)
}

// hostRow is one line of `tenant host list`.
type hostRow struct {
	Tenant string `json:"tenant"`
	state.TenantHost
}

func (s *shell) tenantHostList(c *cli.Context) error {
	tenants, err := s.tenants(c)
	if err != nil {
		return err
	}
	hosts, rows := []hostRow{}, [][]string{}
	for _, t := range tenants {
		for _, h := range t.Hosts {
			auth := "required"
			if h.NoAuth {
				auth = "optional"
			}
			hosts, rows = append(hosts, hostRow{t.Name, h}), append(rows, []string{t.Name, auth, h.NQN})
		}
	}
	return s.printRows(c, hosts, rows, "Tenant", "Auth", "Host")
}

func (s *shell) tenants(c *cli.Context) ([]manage.Tenant, error) {
	return request(s, c, "Failed to list the tenants", func(m *manage.Client, ctx context.Context) ([]manage.Tenant, error) {
		return m.ListTenants(ctx, struct{}{})
	})
}

func (s *shell) tenantList(c *cli.Context) error {
	list, err := s.tenants(c)
	if err != nil {
		return err
	}
	table := output.NewTable(output.Column{Title: "Tenant"}, output.Column{Title: "Size"}, output.Column{Title: "VDIs"},
		output.Column{Title: "Snapshots"}, output.Column{Title: "Stored"}, output.Column{Title: "In the trash"}, output.Column{Title: "Users"})
	for _, t := range list {
		row, record := []string{t.Name}, []any{t.Name}
		for _, f := range t.Quota.Figures(t.Used) {
			row, record = append(row, manage.FigureText(f)), append(record, f.Used, rawLimit(f.Limit))
		}
		users := cmp.Or(strings.Join(t.Users, ","), "-")
		stored, measured := "-", []any{"-", "-", "-", "-", "-"}
		if h := t.Holds; h != nil {
			stored, measured = manage.FigureText(t.StoredFigure()), []any{h.Stored(), h.VDIs, h.Snapshots, h.Trash, h.Data}
		}
		table.Row(append(row, stored, units.Human(t.Trash.Size), users)...)
		table.Record(append(append(record, t.Trash.Size, users, rawLimit(t.Quota.Stored)), measured...)...)
	}
	if err := table.Print(s.out, style(c), list); err != nil || style(c) == output.JSON || style(c) == output.Raw {
		return err
	}
	for _, t := range list {
		s.describeTerms(t)
	}
	return nil
}

func rawLimit(limit *uint64) string {
	if limit == nil {
		return "-"
	}
	return fmt.Sprint(*limit)
}

// describeQuota is what a tenant gets of `cluster info` and `cluster space`.
func (s *shell) describeQuota(space *manage.Space) {
	for _, p := range space.Pools {
		s.printf("Space (%s): %s available\n", p.Name(), units.Human(p.Available))
	}
	f := space.Tenant.Quota.Figures(space.Tenant.Used)
	stored := ""
	if space.Tenant.Holds != nil {
		stored = ", stored " + manage.FigureText(space.Tenant.StoredFigure())
	}
	s.printf("Tenant %s: size %s, VDIs %s, snapshots %s%s\n", space.Tenant.Name,
		manage.FigureText(f[0]), manage.FigureText(f[1]), manage.FigureText(f[2]), stored)
}
