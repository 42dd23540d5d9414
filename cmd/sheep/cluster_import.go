package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cliflags"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/vdi/sheepdog"
	"github.com/sheepdog-go/sheepdog/vdi/sheepdog/importer"
)

const clusterURL = "sheepdog://HOST[:PORT]"

func (s *shell) clusterImportCommand() *command {
	return &command{Command: cli.Command{Name: "import", Usage: "copy all VDIs of an original Sheepdog cluster, with their snapshots and clones", ArgsUsage: clusterURL,
		Description: "The old cluster is only read. Every copy is verified. If it is interrupted, run it again to continue.", Action: s.clusterImport, Flags: withAsk(
			&cli.BoolFlag{Name: "snapshots-only", Usage: "copy the snapshots while the machines still run; a later run completes the VDIs"},
			&cli.BoolFlag{Name: "keep-code", Usage: "give each VDI that has an erasure code the same code here"},
			copiesFlagOr("as the cluster was formatted"), compressFlag, classFlag)},
		Topic: "Setup", Args: []argument{{Name: "HOST", Help: "any node of the old cluster", Complete: cmdline.Nothing}},
		Examples: []string{"sheep cluster import sheepdog://10.0.1.1 --snapshots-only", "sheep cluster import sheepdog://10.0.1.1"}}
}

func (s *shell) clusterImport(c *cli.Context) error {
	from, err := sheepdog.ParseURL(c.Args().First())
	if err != nil {
		return usagef("%s: %v", c.Command.HelpName, err)
	}
	if from.Name != "" {
		return usagef("%s: the address names the VDI %q: `sheep vdi import` copies a single VDI", c.Command.HelpName, from.Name)
	}
	outcomes := []importer.Outcome{}
	report := func(o importer.Outcome) {
		switch style(c) {
		case output.JSON:
			outcomes = append(outcomes, o)
		case output.Raw:
			s.printf("%s %s\n", o.Status, o.Name)
		default:
			s.printf("%s\n", strings.TrimSpace(fmt.Sprintf("%-8s  %s  %s", o.Status, o.Name, o.Note)))
		}
	}
	err = s.withImporter(c, from, "", report, func(ctx context.Context, im *importer.Importer) error {
		im.SnapshotsOnly = c.Bool("snapshots-only")
		im.KeepCode = c.Bool("keep-code")
		err := im.Cluster(ctx)
		if style(c) == output.JSON {
			err = errors.Join(err, output.Value(s.out, outcomes))
		}
		return err
	})
	return wrapFailure("Failed to import from "+from.Address, err)
}

// vdiImportSheepdog is `vdi import` from an original cluster.
func (s *shell) vdiImportSheepdog(c *cli.Context) error {
	if err := arguments(c, "SOURCE", "[NAME]"); err != nil {
		return err
	}
	from, err := sheepdog.ParseURL(c.Args().First())
	switch {
	case err != nil:
		return usagef("%s: %v", c.Command.HelpName, err)
	case from.Name == "":
		return usagef("%s: the address names no VDI: add /NAME, or copy all VDIs with `sheep cluster import`", c.Command.HelpName)
	case c.Bool("encrypt") || cliflags.KeyGiven(c):
		return usagef("%s: to encrypt a VDI of an old cluster, use a pipe: `dog vdi read NAME | sheep vdi import --encrypt - NAME`", c.Command.HelpName)
	case c.IsSet("format") && c.String("format") != "raw", c.Bool("other-files"):
		return usagef("%s: a Sheepdog cluster delivers a raw image, so --format and --other-files do not apply", c.Command.HelpName)
	}
	name := from.Name
	if c.NArg() == 2 {
		name = c.Args().Get(1)
	}
	if err := newName(name); err != nil {
		return err
	}
	err = s.withImporter(c, from, name, func(importer.Outcome) {}, func(ctx context.Context, im *importer.Importer) error {
		return im.Disk(ctx, from.Name, from.Snapshot, name)
	})
	if err != nil {
		return wrapFailure("Failed to import "+c.Args().First()+" as "+name, err)
	}
	return s.printMade(c, name, "")
}

// withImporter connects to both clusters. A disk must not have the name yet, if one is given.
func (s *shell) withImporter(c *cli.Context, from sheepdog.URL, name string, report func(importer.Outcome), f func(context.Context, *importer.Importer) error) error {
	keep, err := copiesOption(c)
	if err != nil {
		return err
	}
	if err := s.checkNew(c, name, keep); err != nil {
		return err
	}
	dialer := net.Dialer{Timeout: connectTimeout}
	source := sheepdog.NewClient(func(ctx context.Context) (net.Conn, error) { return dialer.DialContext(ctx, "tcp", from.Address) })
	defer source.Close()
	bars := &stepBars{shell: s, last: time.Now()}
	defer bars.end()
	return s.withClient(c, func(ctx context.Context, cl *client.Client, propose proposer) error {
		return f(ctx, &importer.Importer{From: source, Client: cl, Propose: propose, Copies: keep.copies, Code: keep.coding, Class: c.String("class"), Progress: bars.set, Report: func(o importer.Outcome) {
			bars.end()
			report(o)
		}})
	})
}

// stepBars shows the progress of one step after another.
type stepBars struct {
	shell *shell
	bar   *progress
	last  time.Time // of a plain line, so that many short steps print one too
}

func (b *stepBars) set(step string, done, total int64) {
	if b.bar == nil || b.bar.what != step {
		b.end()
		b.bar = b.shell.newProgress(step, true)
		b.bar.last = b.last
	}
	b.bar.set(done, total)
}

func (b *stepBars) end() {
	if b.bar != nil {
		b.bar.end()
		b.bar, b.last = nil, b.bar.last
	}
}
