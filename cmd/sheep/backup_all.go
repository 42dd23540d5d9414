package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
)

const (
	jobsMax = 64
	// namesShown is how many VDIs a message lists.
	namesShown = 10
)

// restoredRow is the outcome of `backup restore --all` for one VDI.
type restoredRow struct {
	Name   string    `json:"name"`
	Result string    `json:"result"`           // restored, present, failed, deleted, or planned
	Backup string    `json:"backup,omitempty"` // as `backup list` shows it
	Time   time.Time `json:"time,omitzero"`
	Folder string    `json:"folder,omitempty"`
	Error  string    `json:"error,omitempty"`
}

// restoreReport prints the rows as they come, and collects them.
type restoreReport struct {
	s       *shell
	style   output.Style
	access  backup.Access
	rows    []restoredRow
	failed  []error
	plan    *archive.Plan
	now     *archive.Now // nil: a VDI is reported when its data is complete
	present int
}

func (r *restoreReport) add(it *archive.Item, result string, err error) {
	row := restoredRow{Name: it.Name, Result: result}
	if it.Folder != nil {
		row.Folder = it.Folder.Key + "/"
	}
	if it.Point != nil {
		row.Time, row.Backup = it.Point.Head.Taken, it.Point.Head.Taken.UTC().Format(archive.Stamp)
	}
	if err != nil {
		row.Result, row.Error = "failed", r.access.Direct(withOlder(err)).Error()
		r.failed = append(r.failed, fmt.Errorf("%s: %w", it.Name, withOlder(err)))
	}
	r.rows = append(r.rows, row)
	if row.Result == "present" {
		r.present++
	}
	when := row.Time.Local().Format(time.DateTime)
	switch {
	case r.style == output.Raw:
		output.Fields(r.s.out, row.Name, row.Result, row.Backup, row.Error)
	case r.style != output.Text:
	case err != nil:
		r.s.printf("%s: failed: %s\n", row.Name, row.Error)
	case result == "deleted" && slices.ContainsFunc(r.plan.Items, func(later *archive.Item) bool { return later.Name == it.Name }):
		r.s.printf("an earlier VDI named %s: skipped, because it had been deleted; its backups are in %s\n", row.Name, row.Folder)
	case result == "deleted":
		r.s.printf("%s: skipped, because it had been deleted; its backups are in %s\n", row.Name, row.Folder)
	case result == "present":
		r.s.printf("%s: exists already, and is left as it is\n", row.Name)
	case result == "planned":
		r.s.printf("%s: would be restored as of %s\n", row.Name, when)
	case r.now != nil:
		r.s.printf("%s: can be used now, as of %s\n", row.Name, when)
	default:
		r.s.printf("%s: restored as of %s\n", row.Name, when)
	}
	r.s.out.Flush() // a restore may take hours
}

func (s *shell) backupRestoreAll(c *cli.Context, at time.Time) error {
	if c.NArg() == 0 {
		return arguments(c, "TARGET", "[NAME|PATTERN]...")
	}
	if n := c.Int("jobs"); n < 1 || n > jobsMax {
		return usagef("%s: --jobs is a number from 1 to %d", c.Command.HelpName, jobsMax)
	}
	sel := archive.Selection{At: at, Cluster: c.String("cluster"), Patterns: c.Args().Tail()}
	for _, p := range sel.Patterns {
		if _, err := path.Match(p, ""); err != nil {
			return usagef("Invalid pattern '%s': %v", p, err)
		}
	}
	report := &restoreReport{s: s, style: style(c), access: accessOf(c), rows: []restoredRow{}}
	omitted := &omissions{s: s}
	err := s.withRestore(c, omitted, func(ctx context.Context, from archive.Source, to *backup.Target) error {
		sel.Into = to.Client.Map()
		create := &state.CreateVDI{Name: state.RestoringName("vdi"), Size: 1 << 20, Copies: to.Copies, Code: to.Code, Class: to.Class}
		if err := sel.Into.Admit(&state.Command{CreateVDI: create}); (to.Copies > 0 || to.Code != nil || to.Class != "") && err != nil {
			return err
		}
		plan, err := archive.NewPlan(ctx, from, sel)
		if err != nil {
			return planAdvice(plan, err)
		}
		report.plan = plan
		if c.Bool("now") && !c.Bool("dry-run") {
			var f *filling
			report.now, f = s.restoreNow(ctx, c, from, to, "restoring")
			err = s.restorePlan(ctx, c, plan, to, report)
			others := report.now.Others(to.Client.Map(), plan.Items)
			for _, text := range others {
				s.backupWarning(text)
			}
			f.announce("These VDIs", c.Args().First())
			if err = f.wait(err); err == nil && report.style == output.Text {
				s.printf("%s\n", report.conclusion(len(others) > 0))
			}
		} else {
			err = s.restorePlan(ctx, c, plan, to, report)
		}
		if report.style == output.JSON {
			output.Value(s.out, report.rows)
		}
		return err
	})
	if errors.Is(err, context.Canceled) && report.now == nil {
		fmt.Fprintln(s.err, "The same command continues the restore.")
	}
	if err != nil {
		return fmt.Errorf("Failed to restore from %s: %w", c.Args().First(), accessOf(c).Direct(err))
	}
	return omitted.err()
}

// conclusion is the last line of a restore with --now. others says that earlier ones are
// incomplete.
func (r *restoreReport) conclusion(others bool) string {
	switch {
	case r.present > 0:
		text := fmt.Sprintf("%d of %d VDIs existed already, and keep the data that they have. "+
			"`sheep backup restore --in-place` takes one back to its backup", r.present, len(r.plan.Items))
		if others {
			text += ". Earlier restores remain incomplete"
		}
		return text
	case others:
		return "The selected VDIs are restored, but earlier restores remain incomplete"
	}
	return "All data is restored"
}

func planAdvice(plan *archive.Plan, err error) error {
	if e, ok := errors.AsType[*archive.ClustersError](err); ok {
		return fmt.Errorf("%w; choose one with --cluster ID%s", err, e.Remedy)
	}
	if !errors.Is(err, archive.ErrAllDeleted) {
		return err
	}
	var last time.Time
	for _, it := range plan.Deleted {
		if it.Point != nil && it.Point.Head.Taken.After(last) {
			last = it.Point.Head.Taken
		}
	}
	return fmt.Errorf("%w; `--at %s` selects their last backup", err, last.UTC().Format(archive.Stamp))
}

func (s *shell) restorePlan(ctx context.Context, c *cli.Context, plan *archive.Plan, to *backup.Target, report *restoreReport) error {
	if c.Bool("settings") && plan.Config == nil {
		return &coded{exitMissing, fmt.Sprintf("the cluster's settings are not available: %v; leave out --settings", plan.Doubt)}
	}
	if plan.Warning != "" {
		s.backupWarning(plan.Warning + "; --cluster selects another")
	}
	if plan.Doubt != nil && plan.Config != nil {
		s.backupWarning(fmt.Sprintf("the list of VDIs, the settings and the users come from an earlier run, and lack later changes: %v", plan.Doubt))
	} else if plan.Doubt != nil {
		s.backupWarning(fmt.Sprintf("deleted VDIs are restored too: %v", plan.Doubt))
	}
	if len(plan.Skipped) > 0 {
		s.backupWarning("no run has included these VDIs: " + units.Some(plan.Skipped, namesShown))
	}
	for _, it := range plan.Deleted {
		report.add(it, "deleted", nil)
	}
	if c.Bool("dry-run") {
		return report.preview(to.Client.Map(), c.Bool("settings"))
	}
	var unset error
	if c.Bool("settings") {
		unset = s.restoreConfig(ctx, plan.Config, to, report.style)
		if unset == nil && plan.Doubt != nil {
			unset = errors.New("the restored settings, users and grants may be outdated: review them with `sheep cluster set` and `sheep access list`")
		}
	}
	begin, bar := time.Now(), s.newProgress("restoring", true)
	failed, err := plan.Restore(ctx, to, archive.RestoreOptions{Jobs: c.Int("jobs"), Now: report.now, Progress: func(done, total int64) { bar.set(done, total) },
		Finished: func(it *archive.Item, present bool, err error) {
			if terminal(s.err) { // the line would tear the bar
				bar.end()
				defer func() { bar = s.newProgress("restoring", true) }()
			}
			if present {
				report.add(it, "present", err)
				if text := unfilled(to.Client.Map(), it.Name); text != "" && report.now == nil {
					s.backupWarning(text)
				}
			} else {
				report.add(it, "restored", err)
			}
		}})
	if bar.end(); err != nil {
		return err
	}
	if failed < len(plan.Items) {
		s.adoptTarget(ctx, to, c.Args().First())
	}
	if report.style == output.Text && report.now == nil {
		s.printf("%d of %d VDIs restored in %s", len(plan.Items)-failed-report.present, len(plan.Items), time.Since(begin).Round(time.Second))
		if report.present > 0 {
			s.printf("; %d existed already", report.present)
		}
		s.printf("\n")
	}
	if err := report.failure(len(plan.Items)); err != nil {
		if unset != nil {
			s.backupWarning(unset.Error())
		}
		return err
	}
	return unset
}

// preview reports what a restore into the cluster of m would do.
func (r *restoreReport) preview(m *state.Map, settings bool) error {
	if config := r.plan.Config; settings && r.style == output.Text {
		for _, key := range slices.Sorted(maps.Keys(config.Settings)) {
			r.s.printf("setting %s: would be set to %s\n", key, config.Settings[key])
		}
		for _, u := range config.Users {
			r.s.printf("user %s: would be restored with its grants\n", u.Name)
		}
		if config.PublicMetrics {
			r.s.printf("The metrics would be made public\n")
		} else if len(config.Settings)+len(config.Users) == 0 {
			r.s.printf("The saved cluster had the default settings, and no users\n")
		}
	}
	for _, it := range r.plan.Items {
		if present, err := r.plan.Present(m, it); present {
			r.add(it, "present", nil)
		} else {
			r.add(it, "planned", err)
		}
	}
	return r.failure(len(r.plan.Items))
}

// failure is the command's error. It repeats no reason that its reader has seen in a row.
func (r *restoreReport) failure(of int) error {
	if len(r.failed) > 0 && r.style == output.Text && sameFile(r.s.stdout, r.s.stderr) {
		var names []string
		for _, row := range r.rows {
			if row.Error != "" {
				names = append(names, row.Name)
			}
		}
		return &coded{exitCode(inOneLine(r.failed)), fmt.Sprintf("%d of %d VDIs failed, for the reasons above: %s", len(names), of, units.Some(names, namesShown))}
	}
	if len(r.failed) > namesShown {
		return fmt.Errorf("%d of %d VDIs failed, among them %w", len(r.failed), of, inOneLine(r.failed[:namesShown]))
	}
	return inOneLine(r.failed)
}

func (s *shell) restoreConfig(ctx context.Context, config *archive.Config, to *backup.Target, st output.Style) error {
	created, err := config.Restore(ctx, to)
	if len(created) > 0 {
		s.backupWarning(fmt.Sprintf("these users have no tokens yet: %s; `sheep access token create USER` makes one", units.Some(created, namesShown)))
	}
	if err != nil {
		return fmt.Errorf("not all settings and users were restored: %s", strings.ReplaceAll(err.Error(), "\n", "; "))
	}
	if st == output.Text {
		s.printf("The cluster's settings, users and grants are restored\n")
	}
	return nil
}

// sameFile reports whether two streams lead to one terminal, pipe or file.
func sameFile(a, b io.Writer) bool {
	stat := func(w io.Writer) (info os.FileInfo) {
		if f, ok := w.(*os.File); ok {
			info, _ = f.Stat()
		}
		return info
	}
	return os.SameFile(stat(a), stat(b))
}
