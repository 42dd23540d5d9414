package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/cli/cliflags"
	"github.com/sheepdog-go/sheepdog/internal/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/vdi/image"
)

var (
	snapshotFlag = &cli.StringFlag{Name: "snapshot", Aliases: []string{"s"}, Usage: "the snapshot with this `TAG` or number; the same as NAME:TAG"}
	verboseFlag  = &cli.BoolFlag{Name: "verbose", Aliases: []string{"v"}, Usage: "print the new VDI id"}
	copiesFlag   = copiesFlagOr("the cluster's default")
	itemFlag     = &cli.Uint64Flag{Name: "id", DefaultText: "none", Usage: "the item of the trash with this `ID`, as sheep vdi list --trash shows it"}
)

func (s *shell) vdiCommand() *cli.Command {
	return &cli.Command{Name: "vdi", Usage: "manage virtual disks (VDIs) and their snapshots", Subcommands: slices.Concat([]*cli.Command{
		{Name: "create", Usage: "create a VDI, which takes space only as it is written", ArgsUsage: "NAME SIZE", Action: s.vdiCreate, Flags: withKey(encryptFlag, copiesFlag, compressFlag, classFlag, sharedFlag,
			&cli.BoolFlag{Name: "prealloc", Aliases: []string{"P"}, Usage: "allocate all its space by writing zeros"}, verboseFlag)},
		{Name: "list", Usage: "list VDIs and snapshots", ArgsUsage: "[NAME]", Action: s.vdiList, Flags: withAsk(
			&cli.BoolFlag{Name: "trash", Usage: "list the trash instead"}, minutelyFlag)},
		{Name: "info", Usage: "show one VDI: its size, health, users, settings, snapshots and backup, and how to attach it", ArgsUsage: "NAME", Flags: withAsk(snapshotFlag), Action: s.vdiInfo},
		{Name: "history", Usage: "list all snapshots of a VDI, with how much changed between them", ArgsUsage: "NAME", Flags: withAsk(), Action: s.vdiHistory},
		s.vdiTopCommand(),
		s.vdiXMLCommand(),
		{Name: "tree", Usage: "show the ancestry of VDIs and snapshots", Flags: withAsk(minutelyFlag), Action: s.vdiTree},
		{Name: "graph", Usage: "print the ancestry for Graphviz: sheep vdi graph | dot -Tsvg", Flags: withAsk(minutelyFlag), Action: s.vdiGraph},
		{Name: "check", Usage: "compare all copies of a VDI's data, and repair bad blocks", ArgsUsage: "NAME...", Flags: withAsk(), Action: s.vdiCheck},
		{Name: "delete", Usage: "delete VDIs, or one snapshot of each", ArgsUsage: "NAME...", Action: s.vdiDelete, Flags: withAsk(snapshotFlag, forceFlag,
			&cli.BoolFlag{Name: "with-snapshots", Usage: "also delete all its snapshots, which otherwise stay"},
			&cli.BoolFlag{Name: "purge", Usage: "destroy it at once, or remove it from the trash"}, itemFlag)},
		{Name: "undelete", Usage: "bring a deleted VDI or snapshot back from the trash", ArgsUsage: "NAME", Action: s.vdiUndelete, Flags: withAsk(snapshotFlag, itemFlag, forceFlag,
			&cli.StringFlag{Name: "as", Usage: "give the VDI the name `NEW`, or the snapshot that tag"})},
		{Name: "snapshot", Usage: "take a snapshot of a VDI, or of several VDIs at the same moment", ArgsUsage: "NAME...", Action: s.vdiSnapshot, Flags: withAsk(
			&cli.StringFlag{Name: "snapshot", Aliases: []string{"s"}, Usage: "the snapshot's `TAG`; without one it has only its number"}, verboseFlag,
			&cli.BoolFlag{Name: "quiesce", Usage: "freeze the guest that the setting guest names; if that fails, warn and take the snapshot anyway"})},
		{Name: "clone", Usage: "create a VDI from a snapshot", ArgsUsage: "NAME NEW", Action: s.vdiClone, Flags: withKey(encryptFlag, snapshotFlag, atFlag, sharedFlag, verboseFlag,
			&cli.BoolFlag{Name: "copy", Usage: "copy all data, so that the new VDI shares none with the snapshot"})},
		{Name: "rollback", Usage: "roll VDIs back to a snapshot or a time, all or none", ArgsUsage: "NAME...", Action: s.vdiRollback, Flags: withAsk(snapshotFlag, atFlag, forceFlag,
			&cli.BoolFlag{Name: "undo", Usage: "undo the last rollback"},
			&cli.BoolFlag{Name: "purge", Usage: "do not keep the current contents in the trash"})},
		{Name: "rename", Usage: "rename a VDI and its snapshots, also while it is in use", ArgsUsage: "NAME NEW", Flags: withAsk(), Action: s.vdiRename},
		{Name: "share", Usage: "allow several clients to write a VDI at once; it must have no writer now", ArgsUsage: "NAME", Flags: withAsk(), Action: s.vdiShare},
		{Name: "unshare", Usage: "allow only one writer of a VDI at a time; it must have none now", ArgsUsage: "NAME", Flags: withAsk(), Action: s.vdiUnshare},
		{Name: "resize", Usage: "grow or shrink a VDI", ArgsUsage: "NAME SIZE", Action: s.vdiResize, Flags: withKey(forceFlag,
			&cli.BoolFlag{Name: "reconnect", Usage: "close the VDI's NBD connections: clients that reconnect see the new size, others get I/O errors"})},
		s.vdiRecoverCommand(),
	}, s.dataCommands(), s.propertyCommands())}
}

// vdiExamples go into --help and the manual page.
var vdiExamples = map[string][]string{
	"vdi create":      {"sheep vdi create vm1 20G", "sheep vdi create scratch 1.5T --copies 2 --json", "sheep vdi create archive 2T -c 4:2", "sheep vdi create secret 20G --encrypt --key-file secret.key"},
	"vdi list":        {"sheep vdi list", "sheep vdi list vm1 --json", "sheep vdi list 'web-*'", "sheep vdi list --trash"},
	"vdi info":        {"sheep vdi info vm1", "sheep vdi info vm1 --json"},
	"vdi top":         {"sheep vdi top", "sheep vdi top --sort latency -n 5", "sheep vdi top vm1 --json"},
	"vdi xml":         {"sheep vdi xml vm1", "sheep vdi xml data --target vdb --vhost-user"},
	"vdi tree":        {"sheep vdi tree"},
	"vdi graph":       {"sheep vdi graph | dot -Tsvg >disks.svg"},
	"vdi check":       {"sheep vdi check vm1"},
	"vdi delete":      {"sheep vdi delete vm1:monday", "sheep vdi delete vm1 --with-snapshots", "sheep vdi delete scratch --purge"},
	"vdi undelete":    {"sheep vdi undelete vm1", "sheep vdi undelete vm1 --as vm1-old", "sheep vdi undelete vm1:monday"},
	"vdi snapshot":    {"sheep vdi snapshot vm1:monday", "sheep vdi snapshot db db-log -s before-upgrade"},
	"vdi clone":       {"sheep vdi clone debian:v1 vm2", "sheep vdi clone db --at 14:02:30 db-before"},
	"vdi history":     {"sheep vdi history db"},
	"vdi rollback":    {"sheep vdi rollback vm1:monday", "sheep vdi rollback db db-log --at 14:02:30", "sheep vdi rollback vm1 --undo"},
	"vdi rename":      {"sheep vdi rename vm1 web1"},
	"vdi share":       {"sheep vdi share quorum-disk"},
	"vdi unshare":     {"sheep vdi unshare quorum-disk"},
	"vdi change-key":  {"sheep vdi change-key vm1 --key-file old.key --new-key-file new.key"},
	"vdi resize":      {"sheep vdi resize vm1 40G", "sheep vdi resize vm1 +10G"},
	"vdi alter-copy":  {"sheep vdi alter-copy vm1 --copies 3", "sheep vdi alter-copy vm1 --compress", "sheep vdi alter-copy vm1 -c 4:2", "sheep vdi alter-copy vm1 --class ssd"},
	"vdi compact":     {"sheep vdi compact debian"},
	"vdi read":        {"sheep vdi read vm1 0 512 | od -c"},
	"vdi recover":     {"sheep vdi recover vm1 /var/lib/sheepdog/aside"},
	"vdi write":       {"sheep vdi write vm1 <disk.img"},
	"vdi import":      {"sheep vdi import debian.qcow2 debian", "sheep vdi import nbd://helper/disk vm1 --now"},
	"vdi fill":        {"sheep vdi fill", "sheep vdi fill vm1 --give-up"},
	"vdi export":      {"sheep vdi export vm1:monday vm1.qcow2"},
	"vdi backup":      {"sheep vdi backup vm1 -s monday full.bak", "sheep vdi backup vm1 -s tuesday --from monday changes.bak"},
	"vdi restore":     {"sheep vdi restore vm1 full.bak changes.bak"},
	"vdi object":      {"sheep vdi object vm1 --index 0"},
	"vdi handover":    {"sheep vdi handover vm1 --to host2"},
	"vdi lock list":   {"sheep vdi lock list"},
	"vdi lock unlock": {"sheep vdi lock unlock vm1"},
	"vdi set":         {"sheep vdi set vm1 iops=500 bandwidth=100M", "sheep vdi set vm1 iops=", "sheep vdi set vm1 protected=true"},
	"vdi setattr":     {"sheep vdi setattr vm1 owner alice"},
	"vdi getattr":     {"sheep vdi getattr vm1 owner"},
}

// sizeArgument reads a size that a VDI may have.
func sizeArgument(text string) (uint64, error) {
	size, err := units.ParseSize(text)
	if err == nil {
		size, err = state.RoundSize(size)
	}
	if err != nil {
		text := err.Error()
		return 0, usagef("%s%s", strings.ToUpper(text[:1]), text[1:])
	}
	return size, nil
}

// newName checks the name of a VDI that is to be created.
func newName(name string) error {
	if err := state.CheckNewName(name); err != nil {
		return usagef("%v", err)
	}
	return nil
}

// severalNames returns the arguments of a command that takes any number of VDIs.
func severalNames(c *cli.Context) ([]string, error) {
	names := c.Args().Slice()
	for i, name := range names {
		if slices.Contains(names[:i], name) {
			return nil, usagef("%s: %s is named twice", c.Command.HelpName, name)
		}
	}
	return names, nil
}

func (s *shell) vdiCreate(c *cli.Context) (err error) {
	r := manage.CreateRequest{Name: c.Args().Get(0), Class: c.String("class"), MultiWriter: c.Bool("shared"), Prealloc: c.Bool("prealloc")}
	if r.Size, err = sizeArgument(c.Args().Get(1)); err != nil {
		return err
	}
	keep, err := copiesOption(c)
	if err != nil {
		return err
	}
	r.Copies, r.Code, r.Compress = keep.copies, keep.code, keep.compress
	return s.manage(c, "Failed to create VDI "+r.Name, func(ctx context.Context, m *manage.Client) (err error) {
		mover := s.moveLocally(c, m)
		if r.Encryption, mover.NewKeys, err = newEncryption(c, r.Name); err != nil {
			return err
		}
		v, err := m.CreateVDI(ctx, r)
		if err == nil {
			s.remarkOnSize(c.Args().Get(1))
		}
		if err == nil && style(c) == output.JSON {
			return s.printNew(ctx, m, r)
		} else if err == nil && c.Bool("verbose") {
			s.printVids(c, "VDI ID of newly created VDI: %s\n", v.Vid)
		}
		return err
	})
}

// moveLocally has this process move the data of m's operations. So keys stay on this machine, and
// the nodes may run any release.
func (s *shell) moveLocally(c *cli.Context, m *manage.Client) *image.Mover {
	mover := &image.Mover{Connect: func(_ context.Context, f func(*client.Client) error) error {
		return s.withClient(c, func(_ context.Context, cl *client.Client, _ proposer) error { return f(cl) })
	}}
	m.Data = mover
	return mover
}

func (s *shell) vdiClone(c *cli.Context) error {
	name := c.Args().Get(0)
	snap, err := s.chosenSnapshot(c, name, c.String("snapshot"))
	if err != nil {
		return err
	}
	r := manage.CreateRequest{Name: c.Args().Get(1), From: name + ":" + snap, FullCopy: c.Bool("copy"), MultiWriter: c.Bool("shared")}
	switch {
	case snap == "":
		return snapshotMissing(name, "sheep vdi clone: Only snapshot VDIs can be cloned: name the snapshot with -s")
	case !r.FullCopy && (c.IsSet("encrypt") || cliflags.KeyGiven(c)):
		return usagef("sheep vdi clone: --encrypt and keys need --copy, because a clone shares the snapshot's blocks and key")
	}
	failure := fmt.Sprintf("Failed to clone %s as %s", r.From, r.Name)
	if s.dog {
		failure = "Failed to create VDI " + r.Name
	}
	return s.manage(c, failure, func(ctx context.Context, m *manage.Client) error {
		if r.FullCopy {
			_, source, err := m.Find(ctx, name, snap)
			if err == nil {
				err = s.keysOfCopy(c, source, &r, s.moveLocally(c, m))
			}
			if err != nil {
				return err
			}
		}
		v, err := m.CreateVDI(ctx, r)
		if err == nil && c.Bool("verbose") {
			s.printVids(c, "VDI ID of newly created clone: %s\n", v.Vid)
		}
		return err
	})
}

func (s *shell) vdiRename(c *cli.Context) error {
	r := manage.RenameRequest{Name: c.Args().Get(0), To: c.Args().Get(1)}
	return perform(s, c, fmt.Sprintf("Failed to rename VDI %s to %s", r.Name, r.To), (*manage.Client).RenameVDI, r)
}

func (s *shell) vdiResize(c *cli.Context) error {
	typed := c.Args().Get(1)
	size, err := s.newSize(c, c.Args().First(), typed)
	if err != nil {
		return err
	}
	r := manage.ResizeRequest{Name: c.Args().First(), Size: size, Reconnect: c.Bool("reconnect")}
	err = s.manage(c, "Failed to resize VDI "+r.Name, func(ctx context.Context, m *manage.Client) error {
		if _, err := m.ResizeVDI(ctx, r); manage.ReasonOf(err) != manage.WouldShrink || typed[0] == '+' {
			return err
		}
		if r.Reconnect {
			return usagef("sheep vdi resize: --reconnect is only for a VDI that grows, because a VDI must be closed to shrink")
		}
		m.Observer.Confirm = func(n manage.Notice) error { return s.confirm(c, strings.TrimSpace(n.Text+" "+sizeRemark(typed))) }
		_, v, err := m.Find(ctx, r.Name, "")
		if err == nil {
			s.moveLocally(c, m).Keys, err = keysFor(c, v, true)
		}
		if err == nil {
			_, err = m.ShrinkVDI(ctx, manage.ShrinkRequest{Name: r.Name, Size: size})
		}
		return err
	})
	if err == nil {
		s.remarkOnSize(typed)
	}
	return err
}

// vdiCheck compares the copies of disks, one after the other.
func (s *shell) vdiCheck(c *cli.Context) error {
	names, err := severalNames(c)
	if err != nil {
		return err
	}
	var first error
	for _, name := range names {
		v, err := call(s, c, "Failed to check VDI "+name, (*manage.Client).Verify, manage.VerifyRequest{VDI: name})
		if err != nil {
			return err
		}
		if s.dog && v.OK && v.Repaired == 0 && style(c) == output.Text {
			s.originalVerdict(c, name)
		} else if err := s.checkVerdict(c, v, "check of "+name); err != nil && first == nil {
			first = err
		}
	}
	return first
}
