package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/internal/app/cli/cliflags"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/image"
	"github.com/sheepdog-go/sheepdog/vdi/offline"
)

func (s *shell) diskExportCommand() *command {
	return &command{Command: cli.Command{Name: "export", Usage: "write a VDI or a snapshot from the directories of stopped nodes to a new file, or - for stdout",
		ArgsUsage: "DIR... NAME[:SNAP] FILE", Action: s.diskExport,
		Flags: withStyle(slices.Concat([]cli.Flag{formatFlag("by the file name's extension, else raw")}, cliflags.Offline(""), cliflags.Key())...)},
		Args: []argument{repeated(stoppedArg), {Name: "NAME", Help: "a VDI as sheep disk list shows it; NAME:SNAP is one of its snapshots", Complete: cmdline.Dirs},
			{Name: "FILE", Help: "a new image file, or - for stdout", Complete: cmdline.Files}}, Values: values{"format": imageFormats},
		Examples: []string{"sheep disk export /var/lib/sheepdog vm1:monday vm1.qcow2", "sheep disk export /mnt/node1 /mnt/node2 vm1 vm1.raw --stale --holes"}}
}

// offlineExport is one run of `disk export`. Its exported fields are the output of --json.
type offlineExport struct {
	VDI         string         `json:"vdi"`
	File        string         `json:"file"`
	Size        int64          `json:"size"`
	Missing     []missingRange `json:"missing"`
	StaleGroups []string       `json:"staleGroups"`
	Warnings    []string       `json:"warnings"`

	dirs                []string
	format, compression string
	mu                  sync.Mutex // guards Missing
}

type missingRange struct {
	Offset int64  `json:"offset"`
	Length int64  `json:"length"`
	Reason string `json:"reason"` // of its first part
}

func parseDiskExport(c *cli.Context) (*offlineExport, error) {
	args := c.Args().Slice()
	if err := formatOption(c); err != nil {
		return nil, err
	}
	n := len(args) - 2
	x := &offlineExport{dirs: args[:n], VDI: args[n], File: args[n+1], Missing: []missingRange{}, StaleGroups: []string{}, Warnings: []string{}}
	var err error
	x.format, x.compression, err = image.OutputOf(x.File, c.String("format"))
	switch {
	case err != nil:
		return nil, usagef("%s: %v", c.Command.HelpName, err)
	case strings.HasSuffix(x.VDI, ":"):
		return nil, usagef("%s: the snapshot's tag or number is missing in %s", c.Command.HelpName, x.VDI)
	case x.File == "" || image.Remote(x.File):
		return nil, usagef("%s: '%s' is not a file name", c.Command.HelpName, x.File)
	case x.File == "-" && (x.format != image.Raw || style(c) != output.Text):
		return nil, usagef("%s: stdout takes only the raw image: leave out --format, --raw and --json", c.Command.HelpName)
	}
	if dir := x.enclosingDir(); dir != "" {
		return nil, usagef("%s: %s lies in %s, which must stay unchanged: write the image elsewhere", c.Command.HelpName, x.File, dir)
	}
	return x, nil
}

// enclosingDir returns the node's directory in which the image would be created; "": none.
func (x *offlineExport) enclosingDir() string {
	dirs, _ := offline.ParseDirs(x.dirs...) // openOffline reports the error
	parent, err := filepath.Abs(filepath.Dir(x.File))
	if err == nil {
		parent, err = filepath.EvalSymlinks(parent)
	}
	for ; err == nil && x.File != "-" && parent != "/"; parent = filepath.Dir(parent) {
		for _, d := range dirs {
			a, errA := os.Stat(parent)
			b, errB := os.Stat(d.Path)
			if errA == nil && errB == nil && os.SameFile(a, b) {
				return d.Path
			}
		}
	}
	return ""
}

func (s *shell) diskExport(c *cli.Context) error {
	x, err := parseDiskExport(c)
	if err != nil {
		return err
	}
	if x.File == "-" && terminal(s.stdout) {
		return usagef("%s: an image is not text for a terminal: name a file, or redirect the output", c.Command.HelpName)
	}
	o, err := cliflags.OfflineOptions(c, x.addMissing)
	if err != nil {
		return usagef("%s: %v", c.Command.HelpName, err)
	}
	view, err := s.openOffline(c, x.dirs)
	if err != nil {
		return err
	}
	defer view.Close()
	if err := s.exportOffline(c.Context, x, view, o); err != nil {
		if errors.As(err, new(*offline.Gap)) {
			err = fmt.Errorf("%w; add the directories of more nodes, or use --holes to get zeros there", err)
		}
		return fmt.Errorf("Failed to export %s to %s: %w", x.VDI, x.File, err)
	}
	return s.printExport(style(c), x)
}

func (s *shell) exportOffline(ctx context.Context, x *offlineExport, view *offline.View, o offline.Options) error {
	name, snap := vdi.SplitName(cmdline.ResolveAt(view.Map(), x.VDI))
	im, err := view.Open(ctx, name, snap, o)
	if err != nil {
		return err
	}
	h := view.Health(im.VDI())
	if why := cliflags.Unreadable(h, o); why != "" {
		return errors.New(why)
	}
	x.Size, x.Warnings = im.Size(), append(x.Warnings, cliflags.Doubts(h, o, im)...)
	for _, w := range x.Warnings {
		fmt.Fprintf(s.err, "Warning: %s\n", w)
	}
	x.Warnings = append(x.Warnings, view.Warnings()...)
	for _, id := range h.Stale {
		x.StaleGroups = append(x.StaleGroups, fmt.Sprintf("%x", id))
	}
	return s.writeImage(ctx, x, im, o.Holes)
}

// writeImage writes an image to the export's file, in its format. With holes, missing objects are
// only reported.
func (s *shell) writeImage(ctx context.Context, x *offlineExport, im *offline.Image, holes func(offline.Gap)) error {
	var failed atomic.Pointer[error] // qemu-img knows only that it got EIO
	source := &image.Source{ReaderAt: im, Size: uint64(im.Size()), Sequential: true,
		Backend: func() nbd.Backend {
			return offline.Backend(im, "", "", func(err error) { failed.CompareAndSwap(nil, &err) })
		},
		EachData: func(from, to int64, f func(off, n int64) error) error {
			for e := range im.Extents(from, to-from) {
				if e.Missing != nil && holes != nil {
					holes(offline.Gap{Offset: e.Offset, Length: e.Length, Cause: e.Missing})
				} else if !e.Zero {
					if err := f(e.Offset, e.Length); err != nil {
						return err
					}
				}
			}
			return nil
		}}
	bars := &stepBars{shell: s, last: time.Now()}
	defer bars.end()
	report := func(phase string, done, total uint64) { bars.set(phase, int64(done), int64(total)) }
	if x.File == "-" {
		return cmp.Or(source.WriteRange(ctx, s.out, 0, source.Size, report), s.syncOutput())
	}
	err := source.ToFile(ctx, x.File, x.format, x.compression, report)
	if first := failed.Load(); first != nil && err != nil {
		return *first
	}
	return err
}

// addMissing notes a range that was exported as zeros.
func (x *offlineExport) addMissing(g offline.Gap) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if last := len(x.Missing) - 1; last >= 0 && x.Missing[last].Offset+x.Missing[last].Length == g.Offset {
		x.Missing[last].Length += g.Length
		return
	}
	x.Missing = append(x.Missing, missingRange{g.Offset, g.Length, g.Cause.Error()})
}

// joinRanges sorts ranges, and joins those that touch or overlap.
func joinRanges(list []missingRange) []missingRange {
	slices.SortFunc(list, func(a, b missingRange) int { return cmp.Compare(a.Offset, b.Offset) })
	joined := list[:0]
	for _, r := range list {
		if last := len(joined) - 1; last >= 0 && r.Offset <= joined[last].Offset+joined[last].Length {
			joined[last].Length = max(joined[last].Length, r.Offset+r.Length-joined[last].Offset)
		} else {
			joined = append(joined, r)
		}
	}
	return joined
}

// printExport lists the missing ranges: on stdout, unless the image went there.
func (s *shell) printExport(st output.Style, x *offlineExport) error {
	x.Missing = joinRanges(x.Missing)
	if st == output.JSON {
		return output.Value(s.out, x)
	}
	if len(x.Missing) == 0 {
		return nil
	}
	t := output.NewTable(output.Column{Title: "Offset", Right: true}, output.Column{Title: "Length", Right: true}, output.Column{Title: "Reason"})
	total := uint64(0)
	for _, r := range x.Missing {
		total += uint64(r.Length)
		t.Record(r.Offset, r.Length)
		t.Row(fmt.Sprint(r.Offset), fmt.Sprint(r.Length), r.Reason)
	}
	fmt.Fprintf(s.err, "Warning: %s of %s are missing, and are zeros in the image\n", units.Human(total), x.VDI)
	if x.File == "-" {
		return t.Write(s.err)
	}
	return t.Print(s.out, st, x)
}
