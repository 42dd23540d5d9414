package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"time"
	"unicode"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/cli/cliflags"
	"github.com/sheepdog-go/sheepdog/internal/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

var (
	snapshotFlag = &cli.StringFlag{Name: "snapshot", Aliases: []string{"s"}, Usage: "a snapshot by its `TAG` or number"}
	verboseFlag  = &cli.BoolFlag{Name: "verbose", Aliases: []string{"v"}, Usage: "say which VDI id it became"}
)

func (s *shell) vdiCommand() *cli.Command {
	return &cli.Command{Name: "vdi", Usage: "virtual disk images", Subcommands: append([]*cli.Command{
		{Name: "create", Usage: "make a VDI; it takes space only as it is written", ArgsUsage: "NAME SIZE", Action: s.vdiCreate, Flags: withKey(encryptFlag,
			&cli.IntFlag{Name: "copies", Aliases: []string{"c"}, DefaultText: "the cluster's default", Usage: "keep `N` copies"},
			&cli.BoolFlag{Name: "shared", Usage: "several clients may write it at once"},
			&cli.BoolFlag{Name: "prealloc", Aliases: []string{"P"}, Usage: "write zeros everywhere, so that it has its space from the start"}, verboseFlag)},
		{Name: "list", Usage: "VDIs and snapshots", ArgsUsage: "[NAME]", Flags: withAsk(trashFlag), Action: s.vdiList},
		{Name: "tree", Usage: "how VDIs and snapshots descend from each other", Flags: withAsk(), Action: s.vdiTree},
		{Name: "graph", Usage: "the same for Graphviz: sheep vdi graph | dot -Tsvg", Flags: withAsk(), Action: s.vdiGraph},
		{Name: "check", Usage: "compare all copies of a VDI's data, and repair bad blocks", ArgsUsage: "NAME...", Flags: withAsk(), Action: s.vdiCheck},
		{Name: "delete", Usage: "delete VDIs, or one snapshot of each", ArgsUsage: "NAME...", Action: s.vdiDelete, Flags: withAsk(snapshotFlag, forceFlag,
			&cli.BoolFlag{Name: "with-snapshots", Usage: "delete all its snapshots too; without this they stay"},
			&cli.BoolFlag{Name: "purge", Usage: "destroy it at once, or remove it from the trash"}, itemFlag)},
		s.undeleteCommand(),
		{Name: "snapshot", Usage: "freeze what a VDI holds now under a tag, or what several hold at the same moment", ArgsUsage: "NAME...", Action: s.vdiSnapshot, Flags: withAsk(
			&cli.StringFlag{Name: "snapshot", Aliases: []string{"s"}, Usage: "the snapshot's `TAG`; without one it has its number alone"}, verboseFlag)},
		{Name: "clone", Usage: "make a VDI that begins as a snapshot", ArgsUsage: "NAME NEW", Action: s.vdiClone, Flags: withKey(encryptFlag, snapshotFlag, verboseFlag,
			&cli.BoolFlag{Name: "copy", Usage: "copy all its data, so that the new VDI shares nothing with the snapshot"})},
		s.rollbackCommand(),
		{Name: "rename", Usage: "give a VDI and its snapshots another name, also while it is in use", ArgsUsage: "NAME NEW", Flags: withAsk(), Action: s.vdiRename},
		{Name: "resize", Usage: "make a VDI larger, or cut off its end", ArgsUsage: "NAME SIZE", Action: s.vdiResize, Flags: withKey(forceFlag,
			&cli.BoolFlag{Name: "reconnect", Usage: "end the VDI's NBD connections, for clients that connect again by themselves and see the new size then; others get I/O errors"})},
		{Name: "read", Usage: "write the VDI's bytes to stdout", ArgsUsage: "NAME [OFFSET [LENGTH]]", Flags: withKey(snapshotFlag), Action: s.vdiRead},
		{Name: "write", Usage: "write stdin to the VDI", ArgsUsage: "NAME [OFFSET [LENGTH]]", Flags: withKey(), Action: s.vdiWrite},
		{Name: "import", Usage: "make a VDI from a disk image: a file, a disk of an NBD server or an old cluster, or - for stdin", ArgsUsage: "SOURCE NAME", Action: s.vdiImport, Flags: withKey(encryptFlag,
			&cli.StringFlag{Name: "format", DefaultText: "as its content says", Usage: "the image's `FORMAT`: raw, qcow2, vmdk, vhd, vhdx or vdi"},
			&cli.BoolFlag{Name: "other-files", Usage: "also read the files that the image names, such as its backing file"},
			&cli.IntFlag{Name: "copies", Aliases: []string{"c"}, DefaultText: "the cluster's default", Usage: "keep `N` copies"})},
		{Name: "export", Usage: "write a VDI or a snapshot to a disk image: a new file, a block device, a disk of an NBD server, or - for stdout", ArgsUsage: "NAME[:SNAP] TARGET",
			Action: s.vdiExport, Flags: withKey(forceFlag,
				&cli.StringFlag{Name: "format", DefaultText: "as the file's name ends, else raw", Usage: "the image's `FORMAT`: raw, qcow2, vmdk, vhd, vhdx or vdi"})},
		{Name: "backup", Usage: "write a snapshot, or what changed since an earlier one, to a file", ArgsUsage: "NAME [FILE]", Action: s.vdiBackup, Flags: withAsk(snapshotFlag,
			&cli.StringFlag{Name: "from", Aliases: []string{"F"}, Usage: "only what changed since snapshot `FROM`"})},
		{Name: "restore", Usage: "make a VDI and its snapshots from backups", ArgsUsage: "NAME [FILE]...", Action: s.vdiRestore, Flags: withAsk(
			&cli.IntFlag{Name: "copies", Aliases: []string{"c"}, DefaultText: "the cluster's default", Usage: "keep `N` copies of a new VDI"})},
		{Name: "object", Usage: "where a VDI's objects are", ArgsUsage: "NAME", Action: s.vdiObject, Flags: withAsk(snapshotFlag,
			&cli.Int64Flag{Name: "index", Aliases: []string{"i"}, Value: -1, Usage: "only the object with this `INDEX`"})},
		s.alterCopyCommand(),
		s.handoverCommand(),
		s.changeKeyCommand(),
		{Name: "lock", Usage: "who has VDIs and snapshots open", Subcommands: []*cli.Command{
			{Name: "list", Usage: "all clients that have a VDI or a snapshot open; column Access marks those that only read, and handovers", Flags: withAsk(), Action: s.lockList},
			{Name: "unlock", Usage: "take a VDI from whoever has it open; that client gets errors from then on", ArgsUsage: "NAME", Flags: withAsk(forceFlag),
				Action: s.lockUnlock},
		}},
	}, s.setCommands()...)}
}

// tell proposes one command about VDIs and wraps its refusal in the words of what was tried.
func (s *shell) tell(c *cli.Context, what string, cmd state.Command, then func(state.Result) error) error {
	return s.ask(c, func(ctx context.Context, a *admin.Client) error {
		cmd.ID, cmd.Time = rand.Text(), time.Now()
		r, err := propose(ctx, a, &cmd)
		if err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
		if then != nil {
			return then(r)
		}
		return nil
	})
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

// newName checks the name of something to be made. Spaces are refused here although the cluster
// would take them: they make every script's life hard.
func newName(name string) error {
	if err := state.CheckName(name); err != nil {
		return usagef("%v", err)
	}
	if strings.ContainsFunc(name, unicode.IsSpace) {
		return usagef("Invalid VDI name %q: it may not hold spaces", name)
	}
	return nil
}

func (s *shell) vdiCreate(c *cli.Context) error {
	if err := arguments(c, "NAME", "SIZE"); err != nil {
		return err
	}
	name := c.Args().Get(0)
	if err := newName(name); err != nil {
		return err
	}
	size, err := sizeArgument(c.Args().Get(1))
	if err != nil {
		return err
	}
	copies, err := copiesOption(c)
	if err != nil {
		return err
	}
	what := "Failed to create VDI " + name
	if c.Bool("prealloc") {
		if err := s.createWhole(c, name, size, copies); err != nil || style(c) != output.JSON {
			return err
		}
		return s.ask(c, func(ctx context.Context, a *admin.Client) error { return s.printNew(ctx, a, name, size) })
	}
	encryption, _, err := newEncryption(c, name)
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return s.ask(c, func(ctx context.Context, a *admin.Client) error {
		if copies > 0 {
			if err := enoughNodes(ctx, a, copies); err != nil {
				return fmt.Errorf("%s: %w", what, err)
			}
		}
		cmd := &state.Command{ID: rand.Text(), Time: time.Now(), CreateVDI: &state.CreateVDI{Name: name, Size: size, Copies: copies, Shared: c.Bool("shared"), Encryption: encryption}}
		r, err := propose(ctx, a, cmd)
		if err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
		if encryption != nil && c.Bool("shared") {
			fmt.Fprintf(s.err, "%s is shared and encrypted, so it takes only whole blocks: give its users sectors of 4096 bytes.\n", name)
		}
		if style(c) == output.JSON {
			return s.printNew(ctx, a, name, 0)
		}
		if c.Bool("verbose") {
			s.printf("VDI ID of newly created VDI: %06x\n", r.Vid)
		}
		return nil
	})
}

// copiesOption is what --copies says; 0: nothing.
func copiesOption(c *cli.Context) (int, error) {
	copies := c.Int("copies")
	if c.IsSet("copies") && copies < 1 {
		return 0, usagef("Invalid number of copies %d: use at least 1", copies)
	}
	return copies, nil
}

// enoughNodes refuses more copies than there are nodes to hold them: such a VDI would be degraded
// for ever.
func enoughNodes(ctx context.Context, a *admin.Client, copies int) error {
	m, err := a.Family(ctx, "")
	if err != nil {
		return err
	}
	nodes := 0
	for _, n := range m.Nodes {
		if n.VNodes > 0 && !n.Removed {
			nodes++
		}
	}
	if m.Formatted() && copies > nodes {
		return fmt.Errorf("number of copies (%d) is larger than number of nodes (%d)", copies, nodes)
	}
	return nil
}

// lookup finds a VDI or a snapshot, with the original's words if there is none.
func lookup(m *state.Map, name, snap string) (*state.VDI, error) {
	if !m.Formatted() {
		return nil, fmt.Errorf("Failed to open VDI %s: %w", name, state.ErrUnformatted)
	}
	v, err := m.Lookup(name, snap)
	if err == nil {
		return v, nil
	}
	if snap != "" {
		return nil, fmt.Errorf("Failed to open VDI %s (snapshot: %s%s): %w", name, snap, ofDeleted(m, name, snap), err)
	}
	return nil, fmt.Errorf("Failed to open VDI %s: %w", name, err)
}

// ofDeleted names the snapshots of deleted disks that may be meant by one that a disk does not
// have.
func ofDeleted(m *state.Map, name, snap string) string {
	text := ""
	for _, v := range m.VDIs {
		if disk, _ := state.CutOutlived(v.Name); v.State == state.Frozen && disk == name && (v.Tag == snap || fmt.Sprint(v.SnapID) == snap) {
			text += "; a deleted disk's is " + v.Address()
		}
	}
	return text
}

func (s *shell) vdiClone(c *cli.Context) error {
	if err := arguments(c, "NAME", "NEW"); err != nil {
		return err
	}
	name, snap, fresh := c.Args().Get(0), c.String("snapshot"), c.Args().Get(1)
	if snap == "" {
		return usagef("sheep vdi clone: Only snapshot VDIs can be cloned: say which with -s")
	}
	if err := newName(fresh); err != nil {
		return err
	}
	what := fmt.Sprintf("Failed to clone %s:%s as %s", name, snap, fresh)
	if c.Bool("copy") {
		return s.cloneWhole(c, what, name, snap, fresh)
	}
	if c.IsSet("encrypt") || cliflags.KeyGiven(c) {
		return usagef("sheep vdi clone: --encrypt and keys go with --copy: a clone shares the snapshot's blocks and key")
	}
	return s.tell(c, what, state.Command{CloneVDI: &state.CloneVDI{Name: name, Snap: snap, New: fresh}}, func(r state.Result) error {
		if c.Bool("verbose") {
			s.printf("VDI ID of newly created clone: %06x\n", r.Vid)
		}
		return nil
	})
}

func (s *shell) vdiRename(c *cli.Context) error {
	if err := arguments(c, "NAME", "NEW"); err != nil {
		return err
	}
	r := manage.RenameRequest{Name: c.Args().Get(0), To: c.Args().Get(1)}
	return s.manage(c, fmt.Sprintf("Failed to rename VDI %s to %s", r.Name, r.To), func(ctx context.Context, m *manage.Client) error {
		_, err := m.RenameVDI(ctx, r)
		return err
	})
}

func (s *shell) lockList(c *cli.Context) error {
	if err := arguments(c); err != nil {
		return err
	}
	return s.askFor(c, listTimeout, func(ctx context.Context, a *admin.Client) error {
		m, err := a.Map(ctx)
		if err != nil {
			return err
		}
		return s.printLocks(style(c), m)
	})
}

// lockRow is one client that has a VDI or a snapshot open.
type lockRow struct {
	Name   string    `json:"name"`
	Vid    string    `json:"vid"`
	Owner  string    `json:"owner"`
	Client string    `json:"client"`
	Since  time.Time `json:"since"`

	ID       uint32 `json:"id,omitempty"`  // of a snapshot
	Tag      string `json:"tag,omitempty"` // of a snapshot
	ReadOnly bool   `json:"readOnly,omitempty"`
	Heir     bool   `json:"heir,omitempty"`     // it reads, and may take the VDI over
	Handover string `json:"handover,omitempty"` // of who writes the VDI: who may take it over
	Deleted  bool   `json:"deleted,omitempty"`  // it stays until those who read it have gone
}

// access is what a person is told of a client that does not just write.
func (r *lockRow) access() string {
	switch {
	case r.Deleted:
		return "reads, deleted"
	case r.Heir:
		return "reads, may take over"
	case r.Handover != "":
		return "hands over, " + r.Handover
	case r.ReadOnly:
		return "reads"
	}
	return ""
}

func (s *shell) printLocks(st output.Style, m *state.Map) error {
	rows := []lockRow{}
	t := output.NewTable(output.Column{Width: 1}, output.Column{Title: "Name", Width: 8, Gap: 1}, output.Column{Title: "Id", Width: 5, Right: true, Gap: 1},
		output.Column{Title: "VDI id", Width: 7, Right: true, Gap: 1}, output.Column{Title: "Since", Width: 19}, output.Column{Title: "Owner node(s)"}, output.Column{Title: "Access"})
	type reader struct {
		vid    uint32
		client string
	}
	known := map[reader]bool{} // a client may have several connections
	for _, sess := range m.Sessions {
		v := m.VDI(sess.Vid)
		who := reader{sess.Vid, sess.Client}
		if v == nil || sess.Read && known[who] {
			continue
		}
		known[who] = sess.Read
		row := lockRow{Name: v.Name, Vid: fmt.Sprintf("%06x", v.Vid), Owner: sess.Owner, Client: sess.Client, Since: sess.Since,
			ID: v.SnapID, Tag: v.Tag, ReadOnly: sess.Read, Deleted: v.Held, Heir: sess.Heir}
		if !sess.Read {
			row.Handover = handoverOf(m, v)
		}
		rows = append(rows, row)
		t.Row("", row.Name, fmt.Sprint(row.ID), row.Vid, row.Since.Local().Format(time.DateTime), row.Owner, row.access())
		if st == output.Raw {
			fields := []any{row.Name, row.ID, row.Vid, row.Since, row.Owner}
			if row.ReadOnly {
				fields = append(fields, "reads")
			}
			output.Fields(s.out, fields...)
		}
	}
	switch st {
	case output.JSON:
		return output.Value(s.out, rows)
	case output.Raw:
		return nil
	}
	return t.Write(s.out)
}

func (s *shell) lockUnlock(c *cli.Context) error {
	if err := arguments(c, "NAME"); err != nil {
		return err
	}
	name := c.Args().First()
	err := s.ask(c, func(ctx context.Context, a *admin.Client) error {
		m, err := a.Family(ctx, name)
		if err != nil {
			return err
		}
		v, err := lookup(m, name, "")
		if err == nil && len(m.SessionsOf(v.Vid)) == 0 {
			err = fmt.Errorf("VDI %s (vid=%06x) is not locked", name, v.Vid)
		}
		return err
	})
	if err != nil {
		return err
	}
	if err := s.confirm(c, fmt.Sprintf("The client that has VDI %s open gets errors from now on.", name)); err != nil {
		return err
	}
	return s.tell(c, "Failed to unlock VDI "+name, state.Command{Unlock: &state.Unlock{Name: name}}, nil)
}
