package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/retain"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/backupdir"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/nodes"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
)

// clusterScheme begins the name of a cluster that keeps backups, where a directory could stand.
const clusterScheme = "sheep://"

// targetToken is the environment variable for the token of that cluster.
const targetToken = "SHEEP_TARGET_TOKEN"

func (s *shell) backupCommand() *command {
	return &command{Command: cli.Command{Name: "backup", Usage: "keep regular backups in a directory, S3 or another cluster (one file: vdi backup)"},
		Topic: "Virtual disks",
		Below: []*command{s.backupRunCommand(), s.backupListCommand(), s.backupRestoreCommand(), s.backupServeCommand(), s.backupCheckCommand(), s.backupDeleteCommand(),
			s.backupChangeKeyCommand()}}
}

// backupRow is what a run did for one disk.
type backupRow struct {
	Name    string `json:"name"`
	Written int64  `json:"written"` // bytes
	Full    bool   `json:"full"`    // everything, not only what changed
	Backups int    `json:"backups"` // that can be restored
	Error   string `json:"error,omitempty"`

	Deleted []string `json:"deleted,omitempty"` // the backups that the rule deleted, as `backup list` names them
}

// left says how many backups there are.
func (r *backupRow) left() string {
	if r.Full && r.Backups > 1 {
		return "a full backup, it has " + backups(r.Backups)
	}
	return "it has " + backups(r.Backups)
}

func backups(n int) string { return units.Count(n, "backup", "backups") }

func (s *shell) backupRunCommand() *command {
	return &command{Command: cli.Command{Name: "run", Usage: "back up the changes since the last run, and delete old backups", ArgsUsage: "TARGET [NAME|PATTERN]...",
		Action: s.backupRun, Before: s.refuseComments,
		Description: "Without a NAME, all VDIs are backed up, except those with the setting backup=false. Their snapshots are taken at one moment. " +
			"S3 takes its credentials from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, its server from AWS_ENDPOINT_URL, or both from the AWS profile.",
		Flags: withAsk(withArchive(
			&cli.StringFlag{Name: "keep", DefaultText: "the archive's rule; in a new one, " + archive.DefaultRule,
				Usage: "retention `RULE` for this and later runs: how many hourly, daily, weekly, monthly and yearly backups to keep"},
			&cli.BoolFlag{Name: "new", Usage: "start a new archive in a directory where earlier runs found another file system"},
			bandwidthFlag,
			&cli.StringFlag{Name: "lock", Usage: "protect new backups in S3 from deletion for a `PERIOD` such as 30d, with object lock"})...)},
		Args: []argument{{Name: "TARGET", Help: "an existing directory, s3://BUCKET/PATH, or sheep://HOST for another cluster", Complete: cmdline.Dirs},
			{Name: "NAME", Help: "a VDI's name, or a pattern such as 'vm*'", Complete: cmdline.VDIs, Optional: true, Repeated: true}},
		Examples: []string{"sheep backup run /mnt/backup db 'vm*'", "sheep backup run s3://backups/sheep --lock 30d"}}
}

func (s *shell) backupRun(c *cli.Context) error {
	to, names := c.Args().First(), c.Args().Tail()
	for _, p := range names {
		if _, err := path.Match(p, ""); err != nil {
			return usagef("Invalid pattern '%s': %v", p, err)
		}
	}
	rule, err := retain.Parse(c.String("keep"))
	if err != nil && c.String("keep") != "" { // the timer passes an empty rule if it has none
		return usagef("%s: %v", c.Command.HelpName, err)
	}
	if err := cmp.Or(checkBucketOptions(c, to), limitBandwidth(c)); err != nil {
		return err
	}
	var stop func()
	c.Context, stop = flow.Watch(c.Context) // a stuck run would keep the timer from starting another
	defer stop()
	room := "" // how to free the space of other clusters
	err = s.withClient(c, func(ctx context.Context, cl *client.Client, propose proposer) error {
		var rows []backupRow
		disks, missing := archive.Select(cl.Map(), names)
		err := s.archiveAt(ctx, c, to, cl.Map(), func(t archive.Target) (err error) {
			disks, missing = archive.Select(cl.Map(), names) // it may have waited for the target
			run := &archive.Run{Client: cl, Propose: propose, To: t, Keep: rule, FollowArchive: true, Warn: s.backupWarning}
			if len(disks) == 0 { // the last VDI may have left a snapshot
				missing = cmp.Or(missing, errors.New("the cluster has no VDIs"))
				return run.Disks(ctx, nil, nil)
			}
			if rows, err = s.backupDisks(ctx, style(c), run, disks); style(c) == output.JSON {
				output.Value(s.out, rows)
			}
			room = archive.RoomRemedy(ctx, t, cl.Map(), err)
			return err
		})
		if err == nil {
			err = s.checkStandbys(c, cl.Map(), disks)
		}
		s.reportOutcome(ctx, cl.Map(), propose, outcomeOf(ctx, c.Args().Slice(), disks, rows, err))
		if err == nil {
			err = missing
		}
		return err
	})
	if err != nil && context.Cause(c.Context) == flow.ErrStuck {
		err = fmt.Errorf("%w; %s, and the next run continues", flow.ErrStuck, backupRemedy(flow.ErrStuck))
	} else if next := backupRemedy(err); next != "" {
		err = fmt.Errorf("%w; %s%s", err, next, room)
	}
	if e, ok := errors.AsType[*state.Error](err); ok && e.Code == state.Denied && strings.HasPrefix(to, clusterScheme) {
		err = fmt.Errorf("%w; the other cluster takes its token from SHEEP_TARGET_TOKEN", err)
	}
	if err != nil {
		return fmt.Errorf("Failed to back up to %s: %w", to, accessOf(c).Direct(err))
	}
	return nil
}

var bandwidthFlag = &cli.StringFlag{Name: "bandwidth", DefaultText: "unlimited", Usage: "write to the target, and read from it, at most this `SIZE` per second each, such as 10M"}

// limitBandwidth applies --bandwidth to the command's context.
func limitBandwidth(c *cli.Context) error {
	text := c.String(bandwidthFlag.Name)
	switch rate, err := units.ParseSize(text); {
	case !c.IsSet(bandwidthFlag.Name):
	case err != nil || rate < bandwidthMin || rate > math.MaxInt64:
		return usagef("%s: --bandwidth takes a size of at least %dK, such as 10M, not '%s'", c.Command.HelpName, bandwidthMin>>10, text)
	case strings.HasPrefix(c.Args().First(), clusterScheme):
		return usagef("%s: --bandwidth requires a directory or an s3:// target; between clusters, use a mirror", c.Command.HelpName)
	case !c.Bool(nowFlag.Name): // a filler limits only its background
		c.Context = flow.Limit(c.Context, int64(rate))
	}
	return nil
}

func (s *shell) backupWarning(text string) { fmt.Fprintf(s.err, "Warning: %s\n", text) }

// accessOf is how a suggested command reaches the cluster that the command line names.
func accessOf(c *cli.Context) backup.Access {
	if !c.IsSet("address") && !c.IsSet("port") {
		return backup.Access{}
	}
	list, _ := candidates(c)
	return backup.Access{Address: strings.Join(list, ",")}
}

// targetEnv gives a suggested command the token of the other cluster, without showing it.
func targetEnv() string {
	if os.Getenv(targetToken) != "" {
		return `SHEEP_TOKEN="$` + targetToken + `"`
	}
	file := os.Getenv(targetToken + "_FILE")
	if own, err := nodes.Token(); file == "" && own == nil && err == nil {
		return ""
	}
	if file != "" {
		file, _ = filepath.Abs(file)
		file = backup.Quote(file)
	}
	return "SHEEP_TOKEN= SHEEP_TOKEN_FILE=" + file
}

// archiveAt opens a directory, a bucket or another cluster for a run.
func (s *shell) archiveAt(ctx context.Context, c *cli.Context, to string, from *state.Map, f func(archive.Target) error) error {
	if isBucket(to) {
		return s.writeArchive(c, to, false, f)
	}
	host, ok := strings.CutPrefix(to, clusterScheme)
	if !ok {
		warning, err := archive.CheckNew(to, from)
		switch {
		case c.Bool("new"):
		case errors.Is(err, archive.ErrUnmounted):
			return fmt.Errorf("%w; mount it, or add --new to start a new archive", err)
		case warning != "":
			s.backupWarning(warning)
		}
		if _, data := backupdir.Examine(to); data { // no node may see this machine
			remedy := fmt.Sprintf("run `chmod o= %s`", state.Quote(to))
			if archive.OnSMB(to) { // where chmod has no effect
				remedy = "mount the share with the option dir_mode=0700"
			}
			s.backupWarning(fmt.Sprintf("all users of this machine can read the backups in %s: %s", to, remedy))
		}
		encrypt := archiveKeyFile(c) != ""
		if _, err := os.Stat(to); err != nil && encrypt {
			return err
		}
		return s.writeArchive(c, to, encrypt, f)
	}
	if _, _, err := net.SplitHostPort(host); err != nil {
		host = net.JoinHostPort(strings.Trim(host, "[]"), fmt.Sprint(defaultPort))
	}
	token, err := nodes.TokenIn(targetToken)
	if err != nil {
		return err
	}
	return clientAt(ctx, host, token, func(_ context.Context, cl *client.Client, propose proposer) error {
		t, err := archive.NewCluster(backup.Target{Client: cl, Propose: propose, Warn: s.backupWarning}, from)
		if err != nil {
			return err
		}
		t.Access = backup.Access{Address: host, Env: targetEnv()}
		return f(t)
	})
}

// backupDisks backs up one disk after the other, also when some fail.
func (s *shell) backupDisks(ctx context.Context, st output.Style, run *archive.Run, disks []string) ([]backupRow, error) {
	rows := []backupRow{}
	var failed, damaged []error
	begin, written, skipped := time.Now(), int64(0), 0
	deleted := map[string][]string{}
	var deletions []string // lines that wait for the progress bar to end
	run.Deleted = func(name string, rule retain.Rule, taken []time.Time) {
		var stamps []string
		for _, t := range taken {
			stamps = append(stamps, t.UTC().Format(archive.Stamp))
		}
		deleted[name] = append(deleted[name], stamps...)
		deletions = append(deletions, fmt.Sprintf("%s: deleted %s by the rule '%s': %s", name, backups(len(taken)), rule, strings.Join(stamps, " ")))
	}
	printDeletions := func() {
		for ; len(deletions) > 0 && st == output.Text; deletions = deletions[1:] {
			s.printf("%s\n", deletions[0])
		}
	}
	verifying := &bars{s: s}
	defer verifying.end()
	run.Report = verifying.report
	err := run.Disks(ctx, disks, func(name string, save func() (*archive.Done, error)) {
		verifying.end()
		bars := bars{s: s, of: " " + name}
		run.Report = bars.report
		done, err := save()
		bars.end()
		if ctx.Err() != nil {
			return
		}
		if errors.Is(err, archive.ErrDeleted) {
			if skipped++; st == output.Text {
				s.printf("%s: skipped, because %v\n", name, err)
			}
			return
		}
		row := backupRow{Name: name}
		if done != nil {
			row.Written, row.Full, row.Backups = done.Bytes, done.Full, done.Points
		}
		if done != nil && done.Damage != nil {
			damaged = append(damaged, fmt.Errorf("%s: %w", name, done.Damage))
		}
		if err != nil {
			row.Error = err.Error()
			failed = append(failed, fmt.Errorf("%s: %w", name, err))
		}
		written += row.Written
		rows = append(rows, row)
		switch {
		case st == output.Raw:
			output.Fields(s.out, row.Name, row.Written, row.Backups, row.Error)
		case st == output.Text && err == nil:
			s.printf("%s: %s written, %s\n", name, units.Human(uint64(row.Written)), row.left())
		}
		printDeletions()
		s.out.Flush() // a run may take hours
	})
	printDeletions()
	for i := range rows {
		rows[i].Deleted = deleted[rows[i].Name]
	}
	if ctx.Err() != nil || err != nil && !errors.Is(err, archive.ErrCatalog) {
		return rows, cmp.Or(err, context.Cause(ctx))
	}
	if st == output.Text {
		s.printf("%d of %d VDIs backed up in %s, %s written\n", len(disks)-skipped-len(failed), len(disks)-skipped, time.Since(begin).Round(time.Second), units.Human(uint64(written)))
	}
	if err != nil {
		failed = append(failed, err)
	}
	return rows, inOneLine(append(failed, damaged...))
}

// several are errors that are told in one line.
type several []error

func (list several) Error() string {
	var texts []string
	for _, err := range list {
		texts = append(texts, err.Error())
	}
	return strings.Join(texts, "; ")
}

func (list several) Unwrap() []error { return list }

func inOneLine(list []error) error {
	if len(list) == 0 {
		return nil
	}
	return several(list)
}
