package main

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"os"
	"runtime/debug"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/image"
	"github.com/sheepdog-go/sheepdog/vdi/sheepdog"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

func (s *shell) vdiImportCommand() *command {
	return &command{Command: cli.Command{Name: "import", Usage: "create a VDI from a disk image: a file, an NBD export, a VDI of the original Sheepdog, or - for stdin",
		Action: s.vdiImport, Flags: withKey(encryptFlag,
			formatFlag("detected from the content"),
			&cli.BoolFlag{Name: "other-files", Usage: "also read the files that the image refers to, such as its backing file"}, copiesFlag, compressFlag, classFlag,
			nowFlag, importBandwidthFlag, sameDataFlag,
			forceFlagTo("import an image that seems cut off or damaged, is in use, or has internal snapshots"))},
		Topic: "Data in and out",
		Args: []argument{{Name: "SOURCE", Help: "an image file, which may be compressed, an nbd:// or sheepdog:// address, or - for stdin", Complete: cmdline.Files},
			{Name: "NAME", Help: "the new VDI's name", Complete: cmdline.Nothing}}, OwnCount: true, Values: values{"format": imageFormats},
		Examples: []string{"sheep vdi import debian.qcow2 debian", "sheep vdi import nbd://helper/disk vm1 --now"}}
}

func (s *shell) vdiImport(c *cli.Context) error {
	for _, flag := range []string{importBandwidthFlag.Name, sameDataFlag.Name} {
		if c.IsSet(flag) && !c.Bool("now") {
			return usagef("%s: --%s needs --now", c.Command.HelpName, flag)
		}
	}
	if sheepdog.IsURL(c.Args().First()) && c.Bool("now") {
		return usagef("%s: --now cannot read the original Sheepdog: serve that VDI with qemu-nbd, and import its NBD export", c.Command.HelpName)
	}
	if sheepdog.IsURL(c.Args().First()) {
		return s.vdiImportSheepdog(c)
	}
	from, name, format := c.Args().Get(0), c.Args().Get(1), c.String("format")
	if isStream(from, "/dev/stdin", 0) && !stored(s.in) { // a socket, or another user's pipe, cannot be opened again
		from = "-"
	}
	keep, err := copiesOption(c)
	if !continuesOutlived(c, name) {
		err = cmp.Or(newName(name), err)
	}
	switch err := cmp.Or(arguments(c, "SOURCE", "NAME"), err, formatOption(c), limitBandwidth(c)); {
	case err != nil:
		return err
	case from == "-" && terminal(s.in):
		return usagef("%s: stdin is a terminal: name an image file, or redirect the input", c.Command.HelpName)
	case image.Remote(from) && format != "" && format != image.Raw:
		return usagef("%s: an NBD export is raw, so it cannot have --format %s", c.Command.HelpName, format)
	}
	if c.Bool("now") {
		err = s.importNow(c, from, name, keep)
	} else if err = s.checkImport(c, name, keep); err == nil {
		err = s.importImage(c, from, name, keep)
	}
	if err == nil {
		name, _ = archive.CutSnapshots(name)
		return s.printMade(c, name, "")
	}
	if usage, ok := err.(*coded); ok && usage.code == exitUsage { // it names the command
		return err
	}
	return fmt.Errorf("Failed to import %s as %s: %w", from, name, explainSource(c, accessOf(c).Direct(err), from, name))
}

// checkImport refuses a new VDI before its image is opened.
func (s *shell) checkImport(c *cli.Context, name string, keep redundancy) error {
	err := s.manage(c, "", func(ctx context.Context, m *manage.Client) error {
		err := m.CheckVacant(ctx, name, keep.copies)
		if err == nil {
			return nil
		}
		if now, _, missing := m.Find(ctx, name, ""); missing == nil && unfilled(now, name) != "" {
			return &coded{exitExists, "the VDI " + unfilled(now, name)}
		}
		return err
	})
	if err != nil {
		return err
	}
	return s.checkLayout(c, keep)
}

// streamGCPercent keeps the import of a stream, whose parts wait in memory, as small as that of a
// file. The heap is mostly plain bytes, so a collection costs little.
const streamGCPercent = 40

func (s *shell) importImage(c *cli.Context, from, name string, keep redundancy) error {
	encryption, keys, err := newEncryption(c, name)
	if err != nil {
		return err
	}
	bars := bars{s: s}
	defer bars.end()
	o := image.Options{Format: c.String("format"), OtherFiles: c.Bool("other-files"), Report: func(done uint64) { bars.report("unpacking", done, 0) },
		Alive: s.waits.Advance, Force: c.Bool("force"), Warn: s.warn}
	var im *image.Image
	if from == "-" {
		im, err = image.Read(c.Context, s.input(), o)
	} else {
		im, err = image.Open(c.Context, from, o)
	}
	if err != nil {
		return err
	}
	defer im.Close()
	if im.Stream != nil {
		defer debug.SetGCPercent(debug.SetGCPercent(streamGCPercent))
	}
	job, err := image.NewImport(c.Context, im)
	if err != nil {
		return err
	}
	return s.withClient(c, func(ctx context.Context, cl *client.Client, propose proposer) error {
		err := job.Run(ctx, &staging.Disk{Cluster: staging.On(cl, propose), Name: name, Class: c.String("class"), Code: keep.coding, Encryption: encryption, Keys: keys}, keep.copies, bars.report)
		if err != nil && driveFull.MatchString(err.Error()) { // a tenant's quota has other words
			err = fmt.Errorf("%w; a drive of the cluster is full, which `sheep node info` shows", err)
		}
		return err
	})
}

func formatFlag(normal string) cli.Flag {
	return &cli.StringFlag{Name: "format", DefaultText: normal, Usage: "the image's `FORMAT`: raw, qcow2, vmdk, vhd, vhdx or vdi"}
}

func formatOption(c *cli.Context) error {
	if format := c.String("format"); c.IsSet("format") {
		if err := image.CheckFormat(format); err != nil {
			return usagef("%s: %v", c.Command.HelpName, err)
		}
	}
	return nil
}

func (s *shell) vdiExportCommand() *command {
	return &command{Command: cli.Command{Name: "export", Usage: "write a VDI or a snapshot to a disk image: a new file, a block device, an NBD export, or - for stdout",
		ArgsUsage: "NAME[:SNAP] TARGET", Action: s.vdiExport, Flags: withKey(snapshotFlag, atFlag, forceFlag, formatFlag("by the file's extension, else raw"))},
		Topic: "Data in and out",
		Args: []argument{{Name: "NAME", Help: exportArg.Help, Kind: cmdline.Snapshot, Complete: cmdline.Exports},
			{Name: "TARGET", Help: "a new image file, a block device, an nbd:// address, or - for stdout", Complete: cmdline.Files}},
		Values: values{"format": imageFormats, "snapshot": cmdline.Snapshots}, Examples: []string{"sheep vdi export vm1:monday vm1.qcow2"}}
}

func (s *shell) vdiExport(c *cli.Context) error {
	if err := formatOption(c); err != nil {
		return err
	}
	name, snap, to, given := c.Args().Get(0), c.String("snapshot"), c.Args().Get(1), c.String("format")
	from := strings.TrimSuffix(name+":"+snap, ":")
	info, absent := os.Stat(to)
	device := absent == nil && to != "-" && info.Mode().Type() == fs.ModeDevice
	if !device && isStream(to, "/dev/stdout", 1) {
		to = "-"
	}
	file := to != "-" && !image.Remote(to) && !device
	format, compression, err := image.OutputOf(to, given)
	switch {
	case snap == "" && c.IsSet("snapshot"):
		return usagef("%s: the snapshot's tag is empty", c.Command.HelpName)
	case !file && given != "" && given != image.Raw:
		return usagef("%s: only a file can have the format %s", c.Command.HelpName, given)
	case image.URIOf(to) != "" && absent != nil:
		return usagef("%s: write an NBD address as a URI: %s", c.Command.HelpName, state.Quote(image.URIOf(to)))
	case file && err != nil:
		return usagef("%s: %v", c.Command.HelpName, err)
	case to == "-" && terminal(s.stdout):
		return usagef("%s: stdout is a terminal: name a file, or redirect the output", c.Command.HelpName)
	}
	if snap, err = s.chosenSnapshot(c, name, snap); err != nil {
		return err
	}
	what := fmt.Sprintf("Failed to export %s to %s", from, to)
	piped := retyped(c, []string{name, "-"}, "format")
	if _, err = s.find(c, name, snap); err == nil && file {
		err = wrapFailure(what, s.checkNewFile(to, piped))
	} else if err == nil && !file && to != "-" {
		err = s.confirm(c, fmt.Sprintf("This overwrites %s with %s.", to, from))
	}
	if err != nil {
		return err
	}
	export := func(ctx context.Context, source *image.Source) error {
		bars := bars{s: s}
		defer bars.end()
		switch {
		case file:
			return explainTarget(source.ToFile(ctx, to, format, compression, bars.report), to, piped,
				"free some space, or end the name with .raw.zst, which needs the least")
		case device:
			return source.ToDevice(ctx, to, bars.report)
		case to == "-":
			return cmp.Or(source.WriteRange(ctx, s.out, 0, source.Size, bars.report), s.syncOutput())
		}
		return source.ToServer(ctx, to, bars.report)
	}
	err = s.withDisk(c, what, name, snap, true, func(cluster staging.Cluster, d *client.Disk, keys client.Keys) error {
		return image.WithMoment(c.Context, cluster, d, keys, export)
	})
	if err != nil || !file {
		return err
	}
	return s.printPath(c, to)
}
