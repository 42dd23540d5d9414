package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

var tryDamagedFlag = &cli.BoolFlag{Name: "try-damaged", Usage: "read a backup that is recorded as damaged; damaged data still gives an error"}

var restoredClassFlag = &cli.StringFlag{Name: classFlag.Name, DefaultText: "that of the original", Usage: classFlag.Usage}

func (s *shell) backupRestoreCommand() *command {
	return &command{Command: cli.Command{Name: "restore", Usage: "restore one VDI, or all, from backups", Action: s.backupRestore,
		Description: "Restores the VDI NAME under the name NEW, or under its own. With --all, restores every VDI that existed at the time, " +
			"or those that match the names and patterns after the target. Repeat the command to continue after an interruption. " +
			"With --in-place, takes the VDIs that are named after the target back to their backups, as a rollback would.", Flags: withAsk(withArchive(
			&cli.StringFlag{Name: "at", DefaultText: "the newest", Usage: "use the last backup up to `TIME`: '2026-12-20 18:00', '2 hours ago', 2026-12-20, or as `sheep backup list` shows it"},
			inPlaceFlag, copiesFlag, compressFlag, restoredClassFlag, tryDamagedFlag, bandwidthFlag, nowFlag,
			&cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "restore under the name NEW even if that has backups of its own; with --in-place: do not ask for confirmation"},
			&cli.BoolFlag{Name: "all", Usage: "restore all VDIs under their own names; clones share their parent's blocks again"},
			&cli.BoolFlag{Name: "settings", Usage: "with --all: also restore the cluster's settings, users and grants"},
			&cli.StringFlag{Name: "cluster", Usage: "with --all: use the backups of the cluster whose ID begins with `ID`, if there are several"},
			&cli.IntFlag{Name: "jobs", Value: archive.DefaultJobs, Usage: "with --all: restore `N` VDIs at a time"},
			&cli.BoolFlag{Name: "dry-run", Usage: "with --all: list the backups that would be restored"})...)},
		Args: []argument{archiveArg, optional(archivedArg), optional(newArg)}, OwnCount: true,
		Examples: []string{"sheep backup restore /mnt/backup db db-old --at 2026-12-20", "sheep backup restore /mnt/backup db db-log --in-place",
			"sheep backup restore /mnt/backup --all --settings", "sheep backup restore /mnt/backup --all 'shop-*'"}}
}

func (s *shell) backupRestore(c *cli.Context) error {
	at, err := moment(c)
	if err != nil {
		return usagef("%s: %v", c.Command.HelpName, err)
	}
	if err := limitBandwidth(c); err != nil {
		return err
	}
	if c.Bool(inPlaceFlag.Name) {
		return s.backupRestoreInPlace(c, at)
	}
	if c.Bool("now") && strings.HasPrefix(c.Args().First(), clusterScheme) {
		return usagef("%s: --now requires a directory or an s3:// target; the copies in another cluster can be used there", c.Command.HelpName)
	}
	if c.Bool("all") {
		return s.backupRestoreAll(c, at)
	}
	for _, flag := range []string{"settings", "cluster", "jobs", "dry-run"} {
		if c.IsSet(flag) {
			return usagef("%s: --%s needs --all", c.Command.HelpName, flag)
		}
	}
	if c.NArg() == 1 {
		return usagef("%s: name a VDI, or add --all to restore all of them", c.Command.HelpName)
	}
	if err := arguments(c, "TARGET", "NAME", "[NEW]"); err != nil {
		return err
	}
	dir, name, fresh := c.Args().Get(0), c.Args().Get(1), c.Args().Get(2)
	if fresh == "" {
		fresh = strings.TrimSuffix(name, "/")
	}
	if err := restoredName(fresh, strings.TrimSuffix(name, "/")); err != nil && !continuesOutlived(c, fresh) {
		return err
	}
	var h *backup.Head
	var replaceable bool
	omitted := &omissions{s: s}
	err = s.withRestore(c, omitted, func(ctx context.Context, from archive.Source, to *backup.Target) (err error) {
		if err := s.checkNewName(c, from, to.Client.Map(), name, fresh); err != nil {
			return err
		}
		m := to.Client.Map()
		replaceable = fresh == name && m.AtLevel(12) && m.Working(name) != nil && len(m.FillsOf(name)) == 0
		defer func() {
			if err == nil && h.Disk == fresh {
				s.adoptTarget(ctx, to, dir)
			}
		}()
		if c.Bool("now") {
			now, f := s.restoreNow(ctx, c, from, to, fresh)
			if h, err = now.Restore(ctx, to, name, at, fresh); err == nil {
				f.announce(fresh, dir)
			}
			return f.wait(err)
		}
		bars := bars{s: s}
		defer bars.end()
		to.Report = bars.report
		h, err = archive.Restore(ctx, from, to, name, at, fresh)
		if text := unfilled(to.Client.Map(), fresh); text != "" && errors.Is(err, backup.ErrThere) {
			return &coded{exitExists, "the VDI " + text}
		}
		return err
	})
	if errors.Is(err, backup.ErrThere) {
		err = &coded{exitExists, fmt.Sprintf("there is a VDI %s already: give it another name", fresh)}
	}
	if replaceable && exitCode(err) == exitExists {
		err = fmt.Errorf("%w, or replace its contents with --in-place", err)
	}
	if err != nil {
		return fmt.Errorf("Failed to restore %s from %s: %w", name, dir, accessOf(c).Direct(withOlder(err)))
	}
	if style(c) == output.JSON {
		row := restoredRow{Name: fresh, Result: "restored", Backup: h.Taken.UTC().Format(archive.Stamp), Time: h.Taken}
		return cmp.Or(output.Value(s.out, row), omitted.err())
	}
	s.printf("Restored %s from the backup of %s taken at %s\n", fresh, name, h.Taken.Local().Format(time.DateTime))
	return omitted.err()
}

// checkNewName catches a command that lists two VDIs to restore, and so would give the second one
// the data of the first. If the cluster has the first one, the command cannot mean to restore it.
func (s *shell) checkNewName(c *cli.Context, from archive.Source, m *state.Map, name, fresh string) error {
	if fresh == strings.TrimSuffix(name, "/") || !hasBackups(from, fresh) {
		return nil
	}
	mayMeanBoth := !strings.HasSuffix(name, "/") && m.Working(name) == nil && m.Working(fresh) == nil
	if mayMeanBoth && !c.Bool("force") {
		return fmt.Errorf("%s has backups of its own: to restore both VDIs, add --all; to give it the data of %s, add -f", fresh, name)
	}
	s.backupWarning(fmt.Sprintf("%s gets the data of %s, although it has backups of its own", fresh, name))
	return nil
}

// hasBackups reports whether an archive is known to have a VDI of this name.
func hasBackups(from archive.Source, name string) bool {
	folders, _ := from.Folders() // the restore reports an archive that cannot be read
	return slices.ContainsFunc(folders, func(f *archive.Folder) bool { return f.Name == name })
}

// restoreNow prepares a restore with --now. The caller must wait for the filling.
func (s *shell) restoreNow(ctx context.Context, c *cli.Context, from archive.Source, to *backup.Target, label string) (*archive.Now, *filling) {
	f := s.startFilling(ctx, c, staging.On(to.Client, to.Propose), label)
	return &archive.Now{From: from.(archive.Archive), Source: absolute(c.Args().First()), Options: fileOption(archiveKeyOption, archiveKeyFile(c)),
		Filler: f.Filler, Ended: f.ended}, f
}

// restoredName is newName, but lets a VDI keep the name that it has in its backup.
func restoredName(name, stored string) error {
	if name == stored && state.CheckName(name) == nil {
		return nil
	}
	return newName(name)
}

// withRestore opens the backups that the first argument names, and the cluster to restore them to.
func (s *shell) withRestore(c *cli.Context, omitted *omissions, f func(context.Context, archive.Source, *backup.Target) error) error {
	keep, err := copiesOption(c)
	if err != nil {
		return err
	}
	var from archive.Source
	where := c.Args().First()
	if !strings.HasPrefix(where, clusterScheme) {
		if from, err = s.readArchive(c, where); err != nil {
			return err
		}
	}
	return s.withClient(c, func(ctx context.Context, cl *client.Client, propose proposer) error {
		if cl.Map().ViewerTenant() != "" && !c.Bool("dry-run") { // before any advice that would not help
			return &state.Error{Code: state.Denied, Text: "a tenant cannot restore backups: ask an operator"}
		}
		to := &backup.Target{Client: cl, Propose: propose, Copies: keep.copies, Code: keep.coding, Class: c.String("class"), Warn: s.backupWarning, Omitted: omitted.add}
		if from != nil {
			return f(ctx, from, to)
		}
		return s.archiveAt(ctx, c, where, cl.Map(), func(t archive.Target) error { return f(ctx, t.(*archive.Cluster), to) })
	})
}

// withOlder adds the ways out to an error about a backup that cannot be restored.
func withOlder(err error) error {
	if errors.Is(err, backup.ErrDamaged) && !errors.Is(err, archive.ErrMissing) {
		err = fmt.Errorf("%w; with --try-damaged, restore tries it again and serve reads its intact parts", err)
	}
	if e, ok := errors.AsType[*archive.LostError](err); ok {
		return fmt.Errorf("%w; `--at %s` selects an older one, which lacks the later writes", err, e.Older.UTC().Format(archive.Stamp))
	}
	return err
}

// moment reads --at as the time of a backup. Without the option it is the latest.
func moment(c *cli.Context) (time.Time, error) {
	if !c.IsSet("at") {
		return archive.Latest, nil
	}
	at, err := units.ParseTime(c.String("at"), time.Now())
	if err == nil && at.IsZero() { // the library takes that for the latest
		err = fmt.Errorf("no backup is as old as %s", c.String("at"))
	}
	return at, err
}
