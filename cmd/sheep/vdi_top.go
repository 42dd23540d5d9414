package main

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

func (s *shell) vdiTopCommand() *command {
	return &command{Command: cli.Command{Name: "top", Usage: "show the busiest VDIs, and where the time of their requests goes", Action: s.vdiTop,
		Description: "The figures are means over the last six seconds.", Flags: withAsk(
			&cli.StringFlag{Name: "sort", Value: "requests", Usage: "order them by this `KEY`: requests, bytes or latency"},
			&cli.IntFlag{Name: "limit", Aliases: []string{"n"}, Value: 20, Usage: "show at most `N` VDIs; 0 shows all"})},
		Topic: "Basics", Args: []argument{selectionArg}, Values: values{"sort": cmdline.OneOf("requests", "bytes", "latency")},
		Examples: []string{"sheep vdi top", "sheep vdi top --sort latency -n 5", "sheep vdi top vm1 --json"}}
}

func (s *shell) vdiTop(c *cli.Context) error {
	sel, limit := s.selectVDIs(c, c.Args().First()), c.Int("limit")
	r := manage.TopRequest{VDI: sel.name, Sort: c.String("sort"), Limit: limit}
	if sel.pattern != "" && limit > 0 { // it counts only the VDIs that match
		r.Limit = 0
	}
	list, err := request(s, c, "Failed to list the busiest VDIs", func(m *manage.Client, ctx context.Context) ([]manage.BusyVDI, error) { return m.Top(ctx, r) })
	if err != nil {
		return err
	}
	list = slices.DeleteFunc(list, func(v manage.BusyVDI) bool { return !sel.has(v.Name) })
	list = list[:min(len(list), cmp.Or(limit, len(list)))]
	if len(list) == 0 && style(c) == output.Text {
		s.printf("There were no requests in the last seconds.\n")
		return nil
	}
	t := output.NewTable(output.Column{Title: "Name"}, output.Right("Requests/s", 10), output.Right("Read/s", 7), output.Right("Written/s", 9),
		output.Right("Read", 7), output.Right("Write", 7), output.Right("Flush", 7), output.Column{Title: "Time goes to"})
	var advice []string
	for _, v := range list {
		t.Row(v.Name, fmt.Sprint(math.Ceil(v.Total().Requests)), units.Human(uint64(v.Read.Bytes)), units.Human(uint64(v.Write.Bytes)),
			latencyOf(v.Read), latencyOf(v.Write), latencyOf(v.Flush), v.Delay.Text)
		record := []any{v.Name, v.Delay.Cause}
		for _, f := range []health.Flow{v.Read, v.Write, v.Flush} {
			record = append(record, int64(math.Ceil(f.Requests)), int64(f.Bytes), int64(f.Latency*1e6))
		}
		t.Record(record...)
		if line := fmt.Sprintf("%s: %s", v.Delay.Cause, v.Delay.Next); v.Delay.Next != "" && !slices.Contains(advice, line) {
			advice = append(advice, line)
		}
	}
	err = t.Print(s.out, style(c), list)
	for i, line := range advice {
		if i == 0 {
			s.inform(c, "\nNext steps:\n")
		}
		s.inform(c, "  %s\n", line)
	}
	return err
}

func latencyOf(f health.Flow) string {
	if f.Requests == 0 {
		return "-"
	}
	return health.Span(time.Duration(f.Latency * float64(time.Second)))
}
