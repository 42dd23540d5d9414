package main

import (
	"cmp"
	"context"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

func (s *shell) clusterSpaceCommand() *command {
	return &command{Command: cli.Command{Name: "space", Usage: "show how much more can be written to VDIs, and what limits it", Action: s.clusterSpace, Flags: withAsk(
		&cli.StringFlag{Name: "copies", Aliases: []string{"c"}, DefaultText: "all pools", Usage: "only for VDIs with `N` copies or the erasure code K:M; an estimate if there are none yet"},
		&cli.BoolFlag{Name: "compress", DisableDefaultText: true, Usage: "only for VDIs with compression"},
		&cli.StringFlag{Name: "class", DefaultText: "all pools", Usage: "only for VDIs on drives of this `CLASS`"})},
		Topic: "Health", Examples: []string{"sheep cluster space", "sheep cluster space --copies 2 --json"}}
}

func (s *shell) clusterSpace(c *cli.Context) error {
	keep, err := copiesOption(c)
	if err != nil {
		return err
	}
	r := manage.SpaceRequest{Copies: keep.copies, Code: keep.code, Compress: keep.compress, Class: c.String("class")}
	get := func(m *manage.Client, ctx context.Context) (manage.Space, error) { return m.SpaceFor(ctx, r) }
	return show(s, c, "Failed to get the cluster's space", get, func(space manage.Space) error {
		if style(c) == output.Raw {
			for _, p := range space.Pools {
				output.Fields(s.out, p.Copies, cmp.Or(p.Class, "any"), p.Available, p.Used, p.Provisioned)
			}
			return nil
		}
		if space.Tenant != nil {
			s.describeQuota(&space)
			return nil
		}
		t := output.NewTable(output.Right("Copies", 6), output.Column{Title: "Class"}, output.Right("Available", 9), output.Right("Used", 7),
			output.Right("Provisioned", 11), output.Column{Title: "Limited by"})
		for _, p := range space.Pools {
			t.Row(p.Short(p.Copies), cmp.Or(p.Class, "any"), units.Human(p.Available), units.Human(p.Used), units.Human(p.Provisioned), p.Limit.Text())
		}
		err := t.Write(s.out)
		var names manage.Labels
		if len(space.Silent) > 0 {
			names = s.nodeNames(c)
		}
		s.describeOutlook(&space, names)
		return err
	})
}

// describeSpace is the part of `cluster info` about space.
func (s *shell) describeSpace(space *manage.Space, names manage.Labels) {
	if space == nil {
		return
	}
	if space.Tenant != nil {
		s.describeQuota(space)
		return
	}
	for _, p := range space.Pools {
		stored := ""
		if p.Encoding != (manage.Encoding{}) {
			stored = " (" + units.Human(p.Stored) + " on the drives)"
		}
		s.printf("Space (%s): %s available, limited by %s; %s used%s, %s provisioned\n", p.Name(), units.Human(p.Available), p.Limit.Text(),
			units.Human(p.Used), stored, units.Human(p.Provisioned))
	}
	s.describeOutlook(space, names)
}

func (s *shell) describeOutlook(space *manage.Space, names manage.Labels) {
	for _, p := range space.Pools {
		if p.FromTrash >= max(p.Available/100, 1<<20) { // less would not change the figure
			s.printf("From the trash (%s): about %s more, which is purged before writes fail\n", p.Name(), units.Human(p.FromTrash))
		}
	}
	if len(space.Silent) > 0 {
		s.printf("Not counted: the drives of %s\n", names.Spell(strings.Join(space.Silent, ", ")))
	}
	for _, p := range space.Pools {
		if p.Forecast != nil {
			s.printf("Forecast (%s): %s\n", p.Name(), p.Forecast.Text())
		}
	}
	if r := space.Rebuild; r != nil && r.Missing == 0 { // otherwise it is a warning
		s.printf("Spare capacity: %s\n", r.Text())
	}
	for _, w := range space.Warnings {
		s.printf("Warning: %s\n", w)
	}
}

func (s *shell) describeSurvival(v *manage.Survival) {
	if v == nil {
		return
	}
	s.printf("Survives the loss of: %s\n", v.Text)
	for _, e := range v.Exceptions {
		s.printf("  %s. Remedy: %s\n", e.Text, e.Next)
	}
}

// describeSlowDrives names the slow drives that the first line of the status does not.
func (s *shell) describeSlowDrives(st *manage.Status) {
	for i, d := range st.SlowDrives {
		if i > 0 || st.Is != manage.DriveSlow {
			s.printf("Warning: %s\n", d.Text())
		}
	}
}
