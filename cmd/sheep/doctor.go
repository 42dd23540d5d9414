package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/admin/doctor"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/backupdir"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// bundleCPUSeconds is the duration of the CPU profiles in a bundle.
const bundleCPUSeconds = 3

func (s *shell) doctorCommand() *command {
	return &command{Command: cli.Command{Name: "doctor", Usage: "check the setup: look for mistakes in it, and say what to do", Action: s.clusterDoctor,
		Description: "The checks are " + strings.Join(doctor.Names(), ", ") + ". They change nothing and can run while guests do. " +
			"The exit status is 1 if there is a warning or a problem; with --bundle, only if the bundle was not written.", Flags: withAsk(
			&cli.StringFlag{Name: "skip", Usage: "leave out these checks: `CHECK,...`"},
			&cli.StringFlag{Name: "bundle", TakesFile: true, Usage: "also save the status, settings, logs and profiles of all nodes in a new `FILE` (tar.gz), for a bug report"})},
		Topic: "Health", Examples: []string{"sheep cluster doctor", "sheep cluster doctor --skip backups,restarts --json", "sheep cluster doctor --bundle report.tar.gz"}}
}

func (s *shell) clusterDoctor(c *cli.Context) error {
	r := manage.DoctorRequest{Skip: strings.FieldsFunc(c.String("skip"), func(r rune) bool { return r == ',' || r == ' ' })}
	if err := doctor.CheckNames(r.Skip); err != nil {
		return usageError(err)
	}
	if c.IsSet("bundle") {
		return s.saveBundle(c, r)
	}
	report, err := s.examine(c, r)
	if err != nil || report.OK {
		return err
	}
	count := map[manage.Severity]int{}
	for _, check := range report.Checks {
		for _, f := range check.Findings {
			count[f.Severity]++
		}
	}
	return &coded{exitFailed, fmt.Sprintf("Found %s and %s", units.Count(count[manage.SeverityProblem], "problem", "problems"),
		units.Count(count[manage.SeverityWarning], "warning", "warnings"))}
}

// examine runs the checks and prints their results.
func (s *shell) examine(c *cli.Context, r manage.DoctorRequest) (manage.DoctorReport, error) {
	report, err := call(s, c, "Failed to examine the cluster", (*manage.Client).Doctor, r)
	if err != nil {
		return report, err
	}
	if !slices.Contains(r.Skip, doctor.Backups) {
		s.examineOwnBackups(c, &report)
	}
	if style(c) == output.JSON {
		return report, output.Value(s.out, report)
	}
	format := "%-8s %-13s %s\n"
	if style(c) == output.Raw {
		format = "%s %s %s\n"
	}
	for _, check := range report.Checks {
		if len(check.Findings) == 0 {
			s.printf(format, check.Severity, check.Name, check.Summary)
		}
		for i, f := range check.Findings {
			s.printf(format, f.Severity, check.Name, f.Text)
			if last := i == len(check.Findings)-1; style(c) == output.Text && (last || check.Findings[i+1].Next != f.Next) {
				s.printf(format, "", "", "Next step: "+f.Next)
			}
		}
	}
	return report, s.out.Flush()
}

// examineOwnBackups covers this command's machine, which may be a backup server without a node.
func (s *shell) examineOwnBackups(c *cli.Context, report *manage.DoctorReport) {
	dirs, err := request(s, c, "", func(a *manage.Client, ctx context.Context) ([]manage.OpenBackups, error) {
		m, err := a.Map(ctx)
		if err != nil {
			return nil, nil // the check "status" says why the cluster does not answer
		}
		found := make(chan []manage.OpenBackups, 1)
		go func() { found <- backupdir.Exposed(m) }()
		select {
		case dirs := <-found:
			return dirs, nil
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	})
	if err != nil {
		s.backupWarning("this machine's directories of backups were not examined: " + err.Error())
	}
	host, _ := os.Hostname()
	doctor.AddOpenBackups(report, host, dirs)
}

func (s *shell) saveBundle(c *cli.Context, r manage.DoctorRequest) (err error) {
	name := c.String("bundle")
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return fmt.Errorf("Failed to save the bundle: %w", err)
	}
	defer func() {
		if f.Close(); err != nil {
			os.Remove(name)
		}
	}()
	if _, err := s.examine(c, r); err != nil {
		return err
	}
	fmt.Fprintln(s.err, "Collecting logs and profiles")
	err = s.manage(c, "Failed to save the bundle", func(ctx context.Context, m *manage.Client) error {
		if err := m.Bundle(ctx, f, bundleCPUSeconds); err != nil {
			return err
		}
		return f.Sync()
	})
	if err == nil {
		fmt.Fprintf(s.err, "Saved %s. It has no keys, tokens or VDI contents, but it names your hosts, users and VDIs.\n", name)
	}
	return err
}
