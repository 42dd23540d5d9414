package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/rewind"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

var (
	atFlag       = &cli.StringFlag{Name: "at", Usage: "the last snapshot up to `TIME`: 14:02:30 (today), '2026-12-20 18:00', or 2026-12-20 (its end)"}
	minutelyFlag = &cli.BoolFlag{Name: "minutely", Usage: "also show minutely snapshots"}
)

// atOption reads --at, which excludes another choice of a snapshot. Without it the time is zero.
func atOption(c *cli.Context, snap string) (time.Time, error) {
	if !c.IsSet("at") {
		return time.Time{}, nil
	}
	at, err := units.ParseTime(c.String("at"), time.Now())
	switch {
	case snap != "":
		return at, usagef("%s: name either a snapshot or a time with --at", c.Command.HelpName)
	case err != nil:
		return at, usagef("%s: %v", c.Command.HelpName, err)
	case at.IsZero():
		return at, usagef("%s: no snapshot is as old as %s", c.Command.HelpName, c.String("at"))
	}
	return at, nil
}

// chosenSnapshot returns snap, or the number of the snapshot that --at chooses.
func (s *shell) chosenSnapshot(c *cli.Context, name, snap string) (string, error) {
	at, err := atOption(c, snap)
	if err != nil || at.IsZero() {
		return snap, err
	}
	r := manage.SnapshotAtRequest{Name: name, Time: at.Format(time.RFC3339Nano)}
	found, err := call(s, c, "Failed to find a snapshot", (*manage.Client).SnapshotAt, r)
	if err != nil {
		return "", err
	}
	if found.Altered {
		return "", fmt.Errorf("%s was taken at %s, but %s: choose an earlier time, or use -s %d in place of --at to accept that",
			found.Export, units.Second(found.Taken), rewind.Altered, found.ID)
	}
	fmt.Fprintf(s.err, "Using %s, taken at %s.\n", found.Export, units.Second(found.Taken))
	return fmt.Sprint(found.ID), nil
}

// rollBackGroup is `vdi rollback` with a time, or of several VDIs.
func (s *shell) rollBackGroup(c *cli.Context, r manage.GroupRollbackRequest) error {
	list, err := call(s, c, "Failed to roll back "+strings.Join(r.VDIs, ", "), (*manage.Client).RollBackGroup, r)
	if err == nil && !r.At.IsZero() {
		fmt.Fprintf(s.err, "Rolled back to %s.\n", units.Second(list[0].Taken))
	}
	return accessOf(c).Direct(err)
}

func (s *shell) vdiHistoryCommand() *command {
	return &command{Command: cli.Command{Name: "history", Usage: "list all snapshots of a VDI, with how much changed between them", Flags: withAsk(), Action: s.vdiHistory},
		Topic: "Snapshots and clones", Args: []argument{vdiArg}, Examples: []string{"sheep vdi history db"}}
}

func (s *shell) vdiHistory(c *cli.Context) error {
	name := c.Args().First()
	return s.manage(c, "Failed to show the history of VDI "+name, func(ctx context.Context, m *manage.Client) error {
		ctx, cancel := context.WithTimeout(ctx, listTimeout)
		defer cancel()
		h, err := m.GetHistory(ctx, manage.VDIRequest{Name: name})
		if err != nil {
			return err
		}
		t := output.NewTable(output.Column{Title: "Time"}, output.Column{Title: "Changed", Right: true}, output.Column{Title: "Tag"},
			output.Column{Title: "VDIs"}, output.Column{Title: "Note", Optional: true})
		for _, step := range h.Steps {
			raw, changed := "-", "-"
			if step.Changed != nil {
				raw, changed = fmt.Sprint(*step.Changed), units.Human(*step.Changed)
			}
			notes := []string{quiescedWord(step.Quiesced), ""}
			if step.Left {
				notes[1] = "rolled back"
			}
			if step.Altered {
				notes = append(notes, "altered")
			}
			t.Record(step.ID, step.Taken, raw, step.Tag, strings.Join(step.VDIs, ","))
			t.Row(units.Second(step.Taken), changed, cmp.Or(step.Tag, fmt.Sprint(step.ID)), strings.Join(step.VDIs, ", "),
				strings.Join(slices.DeleteFunc(notes, func(n string) bool { return n == "" }), ", "))
		}
		if h.Changed != nil {
			t.Row("now", units.Human(*h.Changed), "", "", "")
		}
		return t.Print(s.out, style(c), h)
	})
}
