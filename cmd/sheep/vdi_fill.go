package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/fill"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

var nowFlag = &cli.BoolFlag{Name: "now", Usage: "make the VDI usable at once, and copy its data meanwhile; repeat the command to continue after an interruption"}

func (s *shell) vdiFillCommand() *command {
	return &command{Command: cli.Command{Name: "fill", Usage: "show the restores and imports with --now that are incomplete, or give one up", Action: s.vdiFill,
		Flags: withAsk(forceFlag,
			&cli.BoolFlag{Name: "give-up", Usage: "the source is lost: make reads of the missing data fail instead of wait"},
			&cli.BoolFlag{Name: "zeros", Usage: "with --give-up: replace the missing data with zeros, permanently"}, ifMatchFlag)},
		Topic: "Data in and out", Args: []argument{selectionArg}, Examples: []string{"sheep vdi fill", "sheep vdi fill vm1 --give-up"}}
}

func (s *shell) vdiFill(c *cli.Context) error {
	name := c.Args().First()
	switch {
	case c.Bool("zeros") && !c.Bool("give-up"):
		return usagef("%s: --zeros needs --give-up", c.Command.HelpName)
	case c.Bool("give-up") && name == "":
		return usagef("%s: --give-up needs the name of a VDI", c.Command.HelpName)
	case c.Bool("give-up"):
		return s.giveUpFill(c, name)
	}
	fills, err := call(s, c, "", (*manage.Client).ListFills, struct{}{})
	if err != nil {
		return err
	}
	sel := s.selectVDIs(c, name)
	fills = slices.DeleteFunc(fills, func(f manage.Fill) bool { return name != "" && !slices.ContainsFunc(f.VDIs, sel.has) })
	if len(fills) == 0 && sel.name != "" {
		if _, err := s.find(c, name, ""); err != nil {
			return err
		}
		if style(c) == output.Text {
			s.printf("%s is complete: it depends on no source.\n", name)
			return nil
		}
	}
	t := output.NewTable(output.Column{Title: "Name", Width: 8}, output.Column{Title: "Done", Width: 5, Right: true}, output.Column{Title: "Pending", Width: 8, Right: true},
		output.Column{Title: "Source"}, output.Column{Title: "State"})
	for _, f := range fills {
		t.Row(f.Name, fmt.Sprintf("%d %%", wholePercent(f.Total-f.Pending, f.Total)), units.Human(f.Pending), f.Source, fillState(f))
		t.Record(f.Name, f.Total, f.Pending, f.Lost, f.Seconds, f.Source)
	}
	return t.Print(s.out, style(c), fills)
}

func (s *shell) giveUpFill(c *cli.Context, name string) error {
	r := manage.GiveUpFillRequest{Name: name, Zeros: c.Bool("zeros")}
	switch err := perform(s, c, "Failed to give up the source of "+name, (*manage.Client).GiveUpFill, r); {
	case err != nil:
		return err
	case r.Zeros:
		s.inform(c, "The missing data of %s is given up permanently, and reads of it no longer fail. Check its file systems.\n", name)
	default:
		s.inform(c, "Reads of the missing data of %s now fail. If the source returns, repeat the restore or the import.\n"+
			"Otherwise `sheep vdi fill --give-up --zeros %s` replaces that data with zeros.\n", name, state.Quote(name))
	}
	return nil
}

func wholePercent(done, total uint64) uint64 { return 100 * done / max(total, 1) }

func fillState(f manage.Fill) string {
	switch {
	case f.Stalled != "":
		return "stalled: " + f.Stalled
	case f.Lost == f.Pending:
		return "the rest is lost"
	case f.Seconds > 0:
		return fmt.Sprintf("%s left, by %s", health.About(time.Duration(f.Seconds)*time.Second), f.Filler)
	}
	return "filled by " + cmp.Or(f.Filler, "a command that is starting")
}

// unfilled says that the VDI of this name is incomplete, and what continues it; "": it is complete.
func unfilled(m *state.Map, name string) string {
	fills := m.FillsOf(name)
	if len(fills) == 0 {
		return ""
	}
	return fmt.Sprintf("%s still lacks data from %s: `%s` continues the copy", name, fills[0].Fill.Source, m.FillCommand(fills[0], name))
}

// continuesOutlived reports whether a command may continue the fill of a deleted VDI's snapshots.
func continuesOutlived(c *cli.Context, name string) bool {
	_, snapshots := archive.CutSnapshots(name)
	return snapshots && c.Bool(nowFlag.Name)
}

// filling is the part of a restore or an import that follows when its VDIs can be used.
type filling struct {
	*fill.Filler
	s     *shell
	c     *cli.Context
	label string // of the progress

	mu     sync.Mutex
	failed []error
}

// startFilling returns a filling on which the caller must call wait.
func (s *shell) startFilling(ctx context.Context, c *cli.Context, cluster staging.Cluster, label string) *filling {
	rate, _ := units.ParseSize(c.String(bandwidthFlag.Name)) // limitBandwidth has checked it
	o := fill.Options{Jobs: c.Int("jobs"), Bandwidth: int64(rate), Warn: s.backupWarning}
	return &filling{Filler: fill.New(ctx, cluster, o), s: s, c: c, label: label}
}

// ended takes the outcome of one fill.
func (f *filling) ended(layer *state.VDI, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err != nil && !errors.Is(err, context.Canceled) {
		f.failed = append(f.failed, fmt.Errorf("%s: %w", layer.Name, err))
	}
}

// announce says that VDIs can be used, if they are incomplete.
func (f *filling) announce(what, source string) {
	p := f.Progress()
	if p.Done == p.Total {
		return
	}
	f.s.inform(f.c, "%s can be used now. The data depends on %s until this command ends.\n", what, source)
	f.s.out.Flush()
	// The source tells only which objects hold something, so this cannot be a refusal.
	f.s.askFor(f.c, connectTimeout, func(ctx context.Context, m *manage.Client) error {
		space, err := m.Space(ctx)
		if err == nil && space.Tenant == nil && space.Available < p.Total-p.Done {
			f.s.backupWarning(fmt.Sprintf("up to %s have to be copied, and only %s are available: the copy rests when the drives reach their fill limit",
				units.Human(p.Total-p.Done), units.Human(space.Available)))
		}
		return nil
	})
}

// wait shows the progress until all fills have ended. It returns first, or else their errors.
func (f *filling) wait(first error) error {
	over := make(chan struct{})
	go func() {
		f.Wait()
		close(over)
	}()
	bar := f.s.dataProgress(f.label, nil)
	for last, tick := time.Now(), time.Tick(time.Second); over != nil; {
		select {
		case <-over:
			over = nil
		case <-tick:
			p := f.Progress()
			if bar.set(int64(p.Done), int64(p.Total)); bar.silent && time.Since(last) >= plainEvery {
				last = time.Now()
				fmt.Fprintf(f.s.err, "%s: %s\n", f.label, progressText(p))
			}
		}
	}
	bar.end()
	if p := f.Progress(); p.Wanted > 0 {
		fmt.Fprintf(f.s.err, "%s: %s\n", f.label, progressText(p))
	}
	if err := context.Cause(f.c.Context); err != nil && f.Progress().Done < f.Progress().Total {
		fmt.Fprintln(f.s.err, "Requests for the missing data wait until the same command continues the copy.")
		return err
	}
	return cmp.Or(first, inOneLine(f.failed))
}

func progressText(p fill.Progress) string {
	text := fmt.Sprintf("%d %% of %s", wholePercent(p.Done, p.Total), units.Human(p.Total))
	if p.Left > 0 && p.Done < p.Total {
		text += ", " + health.About(p.Left) + " left"
	}
	if p.Wanted > 0 {
		text += fmt.Sprintf("; guests have waited for %s, %.1f s at most", units.Count(p.Wanted, "object", "objects"), p.LongestWait.Seconds())
	}
	return text
}

// fileOption is an option with a path that holds in any directory, or nothing if path is "".
func fileOption(name, path string) []string {
	if path == "" {
		return nil
	}
	return []string{"--" + name + "=" + absolute(path)}
}

// absolute makes a path absolute, and leaves a URL as it is.
func absolute(path string) string {
	if abs, err := filepath.Abs(path); err == nil && !strings.Contains(path, "://") {
		return abs
	}
	return path
}
