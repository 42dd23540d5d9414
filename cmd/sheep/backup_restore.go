package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
)

func (s *shell) backupRestoreCommand() *cli.Command {
	return &cli.Command{Name: "restore", Usage: "make a VDI as it was at a moment", ArgsUsage: "TARGET NAME [NEW]", Action: s.backupRestore, Flags: withAsk(withArchive(
		&cli.StringFlag{Name: "at", DefaultText: "the newest", Usage: "the last backup up to `TIME`: '2026-12-20 18:00', 2026-12-20, or as `sheep backup list` shows it"},
		&cli.IntFlag{Name: "copies", Aliases: []string{"c"}, DefaultText: "the cluster's default", Usage: "keep `N` copies"})...)}
}

func (s *shell) backupRestore(c *cli.Context) error {
	if err := arguments(c, "TARGET", "NAME", "[NEW]"); err != nil {
		return err
	}
	dir, name, fresh := c.Args().Get(0), c.Args().Get(1), c.Args().Get(2)
	if fresh == "" {
		fresh = strings.TrimSuffix(name, "/")
	}
	if err := newName(fresh); err != nil {
		return err
	}
	at, err := moment(c.String("at"))
	if err != nil {
		return usagef("%s: %v", c.Command.HelpName, err)
	}
	copies, err := copiesOption(c)
	if err != nil {
		return err
	}
	var h *backup.Head
	d, err := s.readArchive(c, dir)
	if err == nil {
		err = s.withClient(c, func(ctx context.Context, cl *client.Client, propose proposer) (err error) {
			bars := bars{s: s}
			defer bars.end()
			to := &backup.Target{Client: cl, Propose: propose, Copies: copies, Report: bars.report, Warn: s.backupWarning}
			h, err = archive.Restore(ctx, d, to, name, at, fresh)
			return err
		})
	}
	if errors.Is(err, backup.ErrThere) {
		err = fmt.Errorf("there is a VDI %s already: give it another name: %w", fresh, fs.ErrExist)
	}
	if err != nil {
		return fmt.Errorf("Failed to restore %s from %s: %w", name, dir, accessOf(c).Direct(err))
	}
	s.printf("%s is as %s was at %s\n", fresh, name, h.Taken.Local().Format(time.DateTime))
	return nil
}

// moment reads a time as people write it. A day alone means its end.
func moment(text string) (time.Time, error) {
	if text == "" {
		return time.Unix(1<<40, 0), nil
	}
	for _, layout := range []string{archive.Stamp, time.RFC3339} {
		if t, err := time.Parse(layout, text); err == nil {
			return t, nil
		}
	}
	for _, layout := range []string{time.DateTime, "2006-01-02 15:04", "2006-01-02T15:04:05", "2006-01-02T15:04"} {
		if t, err := time.ParseInLocation(layout, text, time.Local); err == nil {
			return t, nil
		}
	}
	t, err := time.ParseInLocation(time.DateOnly, text, time.Local)
	if err != nil {
		return t, fmt.Errorf("invalid time '%s': write it like '2026-12-20 18:00'", text)
	}
	return t.AddDate(0, 0, 1).Add(-time.Second), nil
}
