package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/audit"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

func (s *shell) auditCommand() *command {
	return &command{Command: cli.Command{Name: "log", Usage: "show the audit log of all nodes: who did what to which VDI, and from where", Action: s.auditLog, Flags: withAsk(
		&cli.StringFlag{Name: "user", Usage: "only the entries of `USER`"},
		&cli.StringFlag{Name: "vdi", Usage: "only VDIs that match `PATTERN`"},
		&cli.StringFlag{Name: "kind", Usage: "only entries of one `KIND`: change, open or refusal"},
		&cli.StringFlag{Name: "since", Usage: "only entries since `TIME`: 2h, 7d, 2026-12-24 or '2026-12-24 18:00'"},
		&cli.IntFlag{Name: "limit", Aliases: []string{"n"}, Value: 100, Usage: "only the newest `NUM` entries"})},
		Values:   values{"user": cmdline.Users, "vdi": cmdline.VDIs, "kind": cmdline.OneOf("change", "open", "refusal")},
		Examples: []string{"sheep access log --vdi web-1 --since 7d", "sheep access log --kind refusal --json"}}
}

func sinceOption(text string) (time.Time, error) {
	if span, ok := parseSpan(text); ok {
		return time.Now().Add(-span), nil
	}
	for _, layout := range []string{time.DateOnly, "2006-01-02 15:04", time.DateTime, time.RFC3339} {
		if t, err := time.ParseInLocation(layout, text, time.Local); err == nil {
			return t, nil
		}
	}
	if t, err := units.ParseTime(text, time.Now()); err == nil {
		return t, nil
	}
	return time.Time{}, usagef("Invalid --since '%s': use 2h, 7d, 2026-12-24 or '2026-12-24 18:00'", text)
}

func (s *shell) auditLog(c *cli.Context) (err error) {
	f := audit.Filter{User: c.String("user"), VDI: c.String("vdi"), Kind: audit.Kind(c.String("kind")), Limit: c.Int("limit")}
	if f.Kind != "" && !slices.Contains(audit.Kinds, f.Kind) {
		return usagef("Invalid --kind '%s': use change, open or refusal", f.Kind)
	}
	if c.IsSet("since") {
		if f.Since, err = sinceOption(c.String("since")); err != nil {
			return err
		}
	}
	log, err := request(s, c, "Failed to read the audit log", func(a *manage.Client, ctx context.Context) (manage.AuditLog, error) { return a.Audit(ctx, f) })
	if err != nil {
		return err
	}
	for _, node := range log.Missing {
		fmt.Fprintf(s.err, "Warning: entries are missing from %s\n", node)
	}
	if len(log.Entries) == f.Limit && !c.IsSet("limit") {
		fmt.Fprintf(s.err, "These are the newest %d entries; --limit shows more.\n", f.Limit)
	}
	var rows [][]string
	for _, e := range log.Entries {
		rows = append(rows, auditRow(c, e))
	}
	return s.printRows(c, log, rows, "Time", "User", "From", "Via", "Action", "VDI", "Outcome", "Detail")
}

func auditRow(c *cli.Context, e audit.Entry) []string {
	outcome, detail := "done", e.Detail
	if e.Error != "" {
		outcome, detail = "failed", strings.TrimPrefix(e.Detail+"; "+e.Error, "; ")
	}
	if e.Kind == audit.Refusal {
		outcome = "refused"
	}
	return []string{timeCell(c, e.Time), e.User, e.From, e.Via, e.Action, strings.Join(e.VDIs, ","), outcome, detail}
}
