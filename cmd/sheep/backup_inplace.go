package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
)

var inPlaceFlag = &cli.BoolFlag{Name: "in-place", Usage: "replace the contents of the named VDIs, all or none; they keep their snapshots and settings"}

func (s *shell) backupRestoreInPlace(c *cli.Context, at time.Time) error {
	for _, flag := range []string{"all", "now", "copies", "compress", "class", "settings", "cluster", "jobs", "dry-run"} {
		if c.IsSet(flag) {
			return usagef("%s: --in-place cannot be combined with --%s", c.Command.HelpName, flag)
		}
	}
	if c.NArg() < 2 {
		return usagef("%s: --in-place needs a target, and the names of the VDIs", c.Command.HelpName)
	}
	target, names := c.Args().First(), c.Args().Tail()
	err := s.withRestore(c, &omissions{s: s}, func(ctx context.Context, from archive.Source, to *backup.Target) error {
		plan, err := archive.PlanInPlace(ctx, from, to, names, at)
		if err != nil {
			return err
		}
		if err := s.confirmInPlace(c, plan, to); err != nil {
			return err
		}
		bars := bars{s: s}
		to.Report = bars.report
		err = plan.Restore(ctx)
		bars.end()
		if err == nil {
			s.printRestored(c, plan)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("Failed to restore %s from %s: %w", strings.Join(names, ", "), target, accessOf(c).Direct(withOlder(err)))
	}
	return nil
}

func (s *shell) confirmInPlace(c *cli.Context, plan *archive.InPlace, to *backup.Target) error {
	var sizes []uint64
	for _, l := range plan.Backups {
		sizes = append(sizes, l.Point.Head.Size)
	}
	m := to.Client.Map()
	for _, name := range plan.Strangers {
		s.backupWarning(fmt.Sprintf("the backup for %s was made of another VDI that had this name", name))
	}
	for _, text := range manage.RestoreWarnings(m, plan.VDIs, sizes) {
		s.backupWarning(text)
	}
	return s.confirm(c, manage.RestoreConsequences(m, plan.VDIs, sizes, plan.Backups[0].Point.Head.Taken))
}

// printRestored prints the rows that a restore with --all would.
func (s *shell) printRestored(c *cli.Context, plan *archive.InPlace) {
	report := &restoreReport{s: s, style: style(c)}
	for i, v := range plan.VDIs {
		report.add(&archive.Item{Name: v.Name, Link: plan.Backups[i]}, "restored", nil)
	}
	if report.style == output.JSON {
		output.Value(s.out, report.rows)
	}
}
