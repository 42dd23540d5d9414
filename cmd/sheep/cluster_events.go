package main

import (
	"cmp"
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/events"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

func (s *shell) eventsCommand() *command {
	return &command{Command: cli.Command{Name: "events", Usage: "show what happened to the cluster's VDIs, nodes and health, and who did it", Action: s.clusterEvents,
		Flags: withAsk(
			&cli.StringFlag{Name: "since", Usage: "only events since `TIME`: 2h, 7d, 2026-12-24 or '2026-12-24 18:00'"},
			&cli.IntFlag{Name: "limit", Aliases: []string{"n"}, Value: 100, Usage: "only the newest `NUM` events"},
			&cli.BoolFlag{Name: "all", Usage: "also show the routine work of snapshot rules, mirrors and restores"})},
		Topic: "Health", Examples: []string{"sheep cluster events --since 7d"}}
}

func (s *shell) clusterEvents(c *cli.Context) (err error) {
	f := events.Filter{Limit: c.Int("limit"), Routine: c.Bool("all")}
	if c.IsSet("since") {
		if f.Since, err = sinceOption(c.String("since")); err != nil {
			return err
		}
	}
	log, err := request(s, c, "Failed to read the events", func(m *manage.Client, ctx context.Context) (manage.EventLog, error) { return m.Events(ctx, f) })
	if err != nil {
		return err
	}
	for _, node := range log.Missing {
		fmt.Fprintf(s.err, "Warning: events may be missing from %s\n", node)
	}
	if len(log.Entries) == f.Limit && !c.IsSet("limit") {
		fmt.Fprintf(s.err, "These are the newest %d events; --limit shows more.\n", f.Limit)
	}
	var rows [][]string
	for _, e := range log.Entries {
		rows = append(rows, []string{timeCell(c, e.Time), cmp.Or(e.By, "-"), e.Text})
	}
	return s.printRows(c, log, rows, "Time", "By", "Event")
}
