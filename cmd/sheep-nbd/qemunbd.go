package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// qemuOption is an option of qemu-nbd for which this program has none of its own. It changes
// nothing: it either asks for what happens anyway, or is refused.
type qemuOption struct {
	long, short string
	bare        bool     // it takes no value
	repeated    bool     // each of its values counts
	accepted    []string // the values that are not refused
	refusal     string   // the reason, and what to do instead; "": it is always accepted
}

const (
	wholeVDI = "the whole VDI is served; attach it with -c DEVICE, and use the device's partitions or `losetup --offset`"
	noClient = "this program is no NBD client; `nbdinfo --list URI` lists a server's exports"
	useColon = "a snapshot is part of the VDI's name here; write NAME:SNAP"
)

var qemuOptions = []qemuOption{
	{long: "format", accepted: []string{"raw"},
		refusal: "a VDI is served as raw data; `sheep vdi import FILE NAME` converts an image of another format"},
	{long: "image-opts", bare: true, refusal: "there are no block drivers to configure; name the VDI as NAME[:SNAP]"},
	{long: "offset", short: "o", accepted: []string{"0"}, refusal: wholeVDI},
	{long: "partition", short: "P", refusal: wholeVDI}, // of old releases
	{long: "load-snapshot", refusal: useColon},
	{long: "snapshot", short: "s", bare: true,
		refusal: "writes are never temporary; serve a clone from `sheep vdi clone NAME:SNAP NEW`, and delete it afterwards"},

	// These say how an image file is accessed, and there is none. Unsafe only permits a server to
	// ignore flushes.
	{long: "aio", accepted: []string{"threads", "native", "io_uring"}, refusal: "its modes are threads, native and io_uring"},
	{long: "nocache", short: "n", bare: true},
	{long: "cache", accepted: []string{"none", "off", "writeback", "unsafe"},
		refusal: "writes become durable when the client flushes, as with none or writeback; for more, give the client cache=writethrough"},

	{long: "discard", accepted: []string{"unmap", "on"},
		refusal: "trims are always carried out, as with unmap; to suppress them, give the client discard=ignore"},
	{long: "detect-zeroes", accepted: []string{"off"},
		refusal: "writes are not searched for zeros; give the client discard=unmap,detect-zeroes=unmap"},

	// The changes since each snapshot are always offered, as qemu:dirty-bitmap:TAG. See
	// checkBitmaps.
	{long: "bitmap", short: "B", repeated: true},
	{long: "all-bitmaps", bare: true},
	{long: "allocation-depth", short: "A", bare: true,
		refusal: "layers are not reported; `nbdinfo --map=qemu:dirty-bitmap:TAG URI` lists the changes since a snapshot"},

	{long: "object", refusal: "QEMU's objects do not exist here; use --tls require --tls-dir DIR for certificates, and --key-file for an encrypted VDI"},
	{long: "tls-creds", refusal: "certificates come from a directory; use --tls require --tls-dir DIR --tls-verify"},
	{long: "tls-authz", refusal: "clients are listed in a file; use --tls require --tls-verify --tls-access FILE"},
	{long: "tls-hostname", refusal: noClient},
	{long: "L", bare: true, refusal: noClient},
	{long: "trace", short: "T", refusal: "QEMU's trace events do not exist here; -v logs more"},
	{long: "selinux-label", refusal: "this program labels no sockets; it can take one that systemd has created"},
}

// qemuFlags lets the parser take those options. The help leaves them out.
func qemuFlags() (flags []cli.Flag) {
	for _, o := range qemuOptions {
		var aliases []string
		if o.short != "" {
			aliases = []string{o.short}
		}
		switch {
		case o.bare:
			flags = append(flags, &cli.BoolFlag{Name: o.long, Aliases: aliases, Hidden: true})
		case o.repeated:
			flags = append(flags, &cli.StringSliceFlag{Name: o.long, Aliases: aliases, Hidden: true, KeepSpace: true})
		default:
			flags = append(flags, &cli.StringFlag{Name: o.long, Aliases: aliases, Hidden: true})
		}
	}
	return flags
}

// prepareLine sorts a command line for app, and decides what -f means there. In a line that names
// a VDI it is qemu-nbd's --format, since our --force belongs to -d, which takes none.
func prepareLine(app *cli.App, line []string) []string {
	if l := cmdline.Parse(app, line[1:]); len(l.Args) > 0 && l.Values["disconnect"] == "" {
		for _, f := range app.Flags {
			switch f.Names()[0] {
			case "force":
				f.(*cli.BoolFlag).Aliases = nil
			case "format":
				f.(*cli.StringFlag).Aliases = []string{"f"}
			}
		}
	}
	return cmdline.Reorder(app, line)
}

// checkQEMUOptions refuses the options of qemu-nbd that ask for something else than we do.
func checkQEMUOptions(c *cli.Context) error {
	switch {
	case c.Bool("list") && c.NArg() > 1:
		return usageError{errors.New("unlike qemu-nbd's -l, ours lists the attached devices: " + useColon)}
	case c.Bool("list") && slices.ContainsFunc([]string{"socket", "bind", "port"}, c.IsSet):
		return usageError{errors.New("unlike qemu-nbd's --list, ours lists the attached devices: " + noClient)}
	case c.IsSet("format") && c.NArg() == 0:
		return usageError{errors.New("-f requires -d DEVICE, or as in qemu-nbd a format and a VDI: -f raw NAME")}
	}
	for _, o := range qemuOptions {
		if !c.IsSet(o.long) || o.refusal == "" || slices.Contains(o.accepted, c.String(o.long)) {
			continue
		}
		typed := cmdline.Dashed(o.long)
		if o.accepted != nil { // other values may hold a secret, as that of --object
			typed += "=" + c.String(o.long)
		}
		return usageError{fmt.Errorf("qemu-nbd's %s is not supported: %s", typed, o.refusal)}
	}
	return nil
}

// checkBitmaps refuses a -B that names no bitmap of a backend's default export.
func (o *options) checkBitmaps(ctx context.Context, b nbd.Backend) error {
	for _, bitmap := range o.bitmaps {
		info, err := b.Info(ctx, "")
		if err != nil {
			return err
		}
		if slices.Contains(info.Contexts, "qemu:dirty-bitmap:"+bitmap) {
			continue
		}
		if len(o.offline.dirs) > 0 {
			return errors.New("--offline offers no bitmaps: leave -B out")
		}
		name, _ := vdi.SplitName(o.target)
		return fmt.Errorf("it has no bitmap %q: -B takes the tag of an earlier snapshot, which `sheep vdi history %s` lists", bitmap, state.Quote(name))
	}
	return nil
}
