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
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cliflags"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/vdi/image"
)

var (
	snapshotFlag = &cli.StringFlag{Name: "snapshot", Aliases: []string{"s"}, Usage: "the snapshot with this `TAG` or number; the same as NAME:TAG"}
	verboseFlag  = &cli.BoolFlag{Name: "verbose", Aliases: []string{"v"}, Usage: "print the new VDI id"}
	copiesFlag   = copiesFlagOr("the cluster's default")
	itemFlag     = &cli.Uint64Flag{Name: "id", DefaultText: "none", Usage: "the item of the trash with this `ID`, as sheep vdi list --trash shows it"}
)

func (s *shell) vdiCommand() *command {
	return &command{Command: cli.Command{Name: "vdi", Usage: "manage virtual disks (VDIs) and their snapshots"},
		Topic: "Virtual disks", Topics: []string{"Basics", "Snapshots and clones", "Data in and out", "Writers", "Storage and encryption", "Custom attributes"},
		Below: []*command{s.vdiCreateCommand(), s.vdiListCommand(), s.vdiInfoCommand(), s.vdiResizeCommand(), s.vdiRenameCommand(), s.vdiSetCommand(), s.vdiDeleteCommand(),
			s.vdiUndeleteCommand(), s.vdiXMLCommand(), s.vdiSnapshotCommand(), s.vdiCloneCommand(), s.vdiRollbackCommand(), s.vdiTreeCommand(), s.vdiGraphCommand(),
			s.vdiImportCommand(), s.vdiExportCommand(), s.vdiReadCommand(), s.vdiWriteCommand(), s.vdiBackupCommand(), s.vdiRestoreCommand(), s.vdiFillCommand(), s.vdiLockCommand(),
			s.vdiHandoverCommand(), s.vdiShareCommand(), s.vdiUnshareCommand(), s.alterCopyCommand(), s.vdiCompactCommand(), s.vdiCheckCommand(), s.vdiObjectCommand(),
			s.vdiChangeKeyCommand(), s.vdiSetattrCommand(), s.vdiGetattrCommand(), s.vdiHistoryCommand(), s.vdiTopCommand(), s.vdiRecoverCommand()}}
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

func (s *shell) vdiCreateCommand() *command {
	return &command{Command: cli.Command{Name: "create", Usage: "create a VDI, which takes space only as it is written", Action: s.vdiCreate,
		Flags: withKey(encryptFlag, copiesFlag, compressFlag, classFlag, sharedFlag,
			&cli.BoolFlag{Name: "prealloc", Aliases: []string{"P"}, Usage: "allocate all its space by writing zeros"}, verboseFlag)},
		Topic: "Basics",
		Args: []argument{{Name: "NAME", Help: "the new VDI's name, without spaces, / and :", Complete: cmdline.Nothing},
			{Name: "SIZE", Help: "bytes, or a number with a unit: 512M, 10 GiB, 1.5T; units are powers of 1024", Kind: cmdline.Size, Complete: cmdline.Nothing}},
		Examples: []string{"sheep vdi create vm1 20G", "sheep vdi create scratch 1.5T --copies 2 --json", "sheep vdi create archive 2T -c 4:2",
			"sheep vdi create secret 20G --encrypt --key-file secret.key"}}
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

func (s *shell) vdiCloneCommand() *command {
	return &command{Command: cli.Command{Name: "clone", Usage: "create a VDI from a snapshot", Action: s.vdiClone,
		Flags: withKey(encryptFlag, snapshotFlag, atFlag, sharedFlag, verboseFlag,
			&cli.BoolFlag{Name: "copy", Usage: "copy all data, so that the new VDI shares none with the snapshot"}, ifMatchFlag)},
		Topic: "Snapshots and clones", Args: []argument{snapshotArg, newArg}, Values: values{"snapshot": cmdline.Snapshots},
		Examples: []string{"sheep vdi clone debian:v1 vm2", "sheep vdi clone db --at 14:02:30 db-before"}}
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
		return usagef("sheep vdi clone: Only snapshot VDIs can be cloned: name the snapshot with -s")
	case !r.FullCopy && (c.IsSet("encrypt") || cliflags.KeyGiven(c)):
		return usagef("sheep vdi clone: --encrypt and keys need --copy, because a clone shares the snapshot's blocks and key")
	}
	failure := fmt.Sprintf("Failed to clone %s as %s", r.From, r.Name)
	if s.dog {
		failure = "Failed to create VDI " + r.Name
	}
	err = s.manage(c, failure, func(ctx context.Context, m *manage.Client) error {
		m, err := ifMatch(c, m, name)
		if err != nil {
			return err
		}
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
	if err != nil {
		return err
	}
	return s.printMade(c, r.Name, "")
}

func (s *shell) vdiRenameCommand() *command {
	return &command{Command: cli.Command{Name: "rename", Usage: "rename a VDI and its snapshots, also while it is in use", Flags: withAsk(ifMatchFlag), Action: s.vdiRename},
		Topic: "Basics", Args: []argument{vdiArg, newArg}, Examples: []string{"sheep vdi rename vm1 web1"}}
}

func (s *shell) vdiRename(c *cli.Context) error {
	r := manage.RenameRequest{Name: c.Args().Get(0), To: c.Args().Get(1)}
	return perform(s, c, fmt.Sprintf("Failed to rename VDI %s to %s", r.Name, r.To), (*manage.Client).RenameVDI, r)
}

func (s *shell) vdiResizeCommand() *command {
	return &command{Command: cli.Command{Name: "resize", Usage: "grow or shrink a VDI", Action: s.vdiResize, Flags: withKey(forceFlag,
		&cli.BoolFlag{Name: "reconnect", Usage: "close the VDI's NBD connections: clients that reconnect see the new size, others get I/O errors"}, ifMatchFlag)},
		Topic: "Basics",
		Args: []argument{vdiArg,
			{Name: "SIZE", Help: "the new size, such as 40G, or a change, such as +10G or -1G; without a unit it is in bytes", Kind: cmdline.Size, Complete: cmdline.Nothing}},
		Examples: []string{"sheep vdi resize vm1 40G", "sheep vdi resize vm1 +10G"}}
}

func (s *shell) vdiResize(c *cli.Context) error {
	name, typed := c.Args().First(), c.Args().Get(1)
	newSize, err := sizeChange(c, name, typed)
	if err != nil {
		return err
	}
	err = s.manage(c, "Failed to resize VDI "+name, func(ctx context.Context, client *manage.Client) error {
		client, err := ifMatch(c, client, name)
		if err != nil {
			return err
		}
		mover := s.moveLocally(c, client)
		client.Observer.Confirm = func(n manage.Notice) error { return s.confirm(c, strings.TrimSpace(n.Text+" "+sizeRemark(typed))) }
		_, err = manage.Decide(ctx, client.Manager, []string{name}, func(m *manage.Manager, now *state.Map) (manage.VDI, error) {
			size, err := newSize(now)
			if err != nil {
				return manage.VDI{}, err
			}
			v, err := m.ResizeVDI(ctx, manage.ResizeRequest{Name: name, Size: size, Reconnect: c.Bool("reconnect")})
			if manage.ReasonOf(err) != manage.WouldShrink || typed[0] == '+' {
				return v, err
			}
			if c.Bool("reconnect") {
				return v, usagef("sheep vdi resize: --reconnect is only for a VDI that grows, because a VDI must be closed to shrink")
			}
			_, larger, err := m.Find(ctx, name, "")
			if err == nil {
				mover.Keys, err = keysFor(c, larger, true)
			}
			if err != nil {
				return v, err
			}
			return m.ShrinkVDI(ctx, manage.ShrinkRequest{Name: name, Size: size})
		})
		return err
	})
	if err == nil {
		s.remarkOnSize(typed)
	}
	return err
}

func (s *shell) vdiCheckCommand() *command {
	return &command{Command: cli.Command{Name: "check", Usage: "compare all copies of a VDI's data, and repair bad blocks", Flags: withAsk(), Action: s.vdiCheck},
		Topic: "Storage and encryption", Args: []argument{repeated(vdiArg)}, Examples: []string{"sheep vdi check vm1"}}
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
