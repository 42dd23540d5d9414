package main

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

var (
	trashFlag = &cli.BoolFlag{Name: "trash", Usage: "list what can be undeleted instead"}
	itemFlag  = &cli.Uint64Flag{Name: "id", DefaultText: "none", Usage: "the item of the trash with this `ID`, as sheep vdi list --trash shows it"}
)

func (s *shell) undeleteCommand() *cli.Command {
	return &cli.Command{Name: "undelete", Usage: "bring a deleted VDI or snapshot back from the trash", ArgsUsage: "NAME", Action: s.vdiUndelete,
		Flags: withAsk(snapshotFlag, itemFlag, forceFlag,
			&cli.StringFlag{Name: "as", Usage: "give the VDI the name `NEW`, or the snapshot that tag"})}
}

func (s *shell) rollbackCommand() *cli.Command {
	return &cli.Command{Name: "rollback", Usage: "roll a VDI back to a snapshot", ArgsUsage: "NAME", Action: s.vdiRollback,
		Flags: withAsk(snapshotFlag, forceFlag,
			&cli.BoolFlag{Name: "undo", Usage: "return to what the VDI held before its last rollback"},
			&cli.BoolFlag{Name: "purge", Usage: "do not keep the present contents in the trash"})}
}

func (s *shell) vdiRollback(c *cli.Context) error {
	if err := arguments(c, "NAME"); err != nil {
		return err
	}
	cmd := state.Rollback{Name: c.Args().First(), Snap: c.String("snapshot"), Undo: c.Bool("undo")}
	switch {
	case cmd.Undo && (c.IsSet("snapshot") || c.Bool("purge")):
		return usagef("sheep vdi rollback: --undo takes neither -s nor --purge")
	case !cmd.Undo && cmd.Snap == "":
		return usagef("sheep vdi rollback: say with -s which snapshot of %s is meant", cmd.Name)
	}
	what := fmt.Sprintf("Failed to roll back VDI %s to snapshot %s", cmd.Name, cmd.Snap)
	if cmd.Undo {
		what = "Failed to undo the rollback of VDI " + cmd.Name
	}
	var question string
	err := s.ask(c, func(ctx context.Context, a *admin.Client) error {
		m, err := a.Family(ctx, cmd.Name)
		if err != nil {
			return err
		}
		if _, err = lookup(m, cmd.Name, cmd.Snap); err != nil {
			return err
		}
		if err := m.Working(cmd.Name).CheckUnprotected(); err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
		cmd.Purge = c.Bool("purge") && m.AtLevel(3)
		if question, err = rollbackQuestion(m, &cmd); err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
		return nil
	})
	if err == nil {
		err = s.confirm(c, question)
	}
	if err != nil {
		return err
	}
	return s.tell(c, what, state.Command{Rollback: &cmd}, nil)
}

// rollbackQuestion says what a rollback or its undoing will do.
func rollbackQuestion(m *state.Map, cmd *state.Rollback) (string, error) {
	if !cmd.Undo {
		fate := "is lost"
		if m.Trashes(cmd.Name) && !cmd.Purge {
			fate = "goes to the trash for " + timeLeft(m.Settings.TrashTime)
		}
		return fmt.Sprintf("This rolls back VDI %s to snapshot %s: what was written since its last snapshot %s.", cmd.Name, cmd.Snap, fate), nil
	}
	if _, err := m.EncodeCommand(&state.Command{Rollback: cmd}); err != nil {
		return "", err
	}
	back := m.LastRollback(cmd.Name)
	if back == nil {
		return "", missing("the trash has no rollback of it: `sheep vdi list --trash` shows what it has")
	}
	return fmt.Sprintf("This returns VDI %s to what it held before the rollback of %s. Its present contents go to the trash.", cmd.Name, minute(back.Trash.Time)), nil
}

// missing is an error that wraps fs.ErrNotExist.
func missing(format string, args ...any) error {
	return &state.Error{Code: state.Missing, Text: fmt.Sprintf(format, args...)}
}

func (s *shell) vdiUndelete(c *cli.Context) error {
	if err := arguments(c, "NAME"); err != nil {
		return err
	}
	cmd := state.Undelete{Name: c.Args().First(), Snap: c.String("snapshot"), As: c.String("as"), Item: c.Uint64("id")}
	switch {
	case cmd.Snap == "" && c.IsSet("snapshot"), cmd.As == "" && c.IsSet("as"), cmd.Item == 0 && c.IsSet("id"):
		return usagef("sheep vdi undelete: -s, --as and --id each need a value that is not empty or 0")
	case cmd.As != "" && cmd.Snap == "":
		if err := newName(cmd.As); err != nil {
			return err
		}
	}
	what := "Failed to undelete VDI " + cmd.Name
	if cmd.Snap != "" {
		what = fmt.Sprintf("Failed to undelete snapshot %s of VDI %s", cmd.Snap, cmd.Name)
	}
	var warning, home string
	err := s.ask(c, func(ctx context.Context, a *admin.Client) error {
		m, err := a.Map(ctx)
		if err != nil {
			return err
		}
		if _, err := m.EncodeCommand(&state.Command{Undelete: &cmd}); err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
		it, err := cmd.Find(m)
		switch {
		case err != nil: // the cluster refuses it, and records a lack of rights
			for _, it := range m.Trash() {
				if it.ID == cmd.Item && it.Name != cmd.Name && it.Last().Trash.Home != cmd.Name {
					return fmt.Errorf("%s: %w", what, missing("item %d is in the trash under the name %s", it.ID, it.Name))
				}
			}
		case cmd.Snap != "" || it.Kind == state.TrashedSnapshots:
			cmd.Item, home = it.ID, it.Last().Trash.Home
		default:
			cmd.Item, warning = it.ID, grantedTo(m, cmp.Or(cmd.As, it.Name))
		}
		return nil
	})
	if err == nil {
		err = s.doubt(c, warning)
	}
	if err != nil {
		return err
	}
	return s.tell(c, what, state.Command{Undelete: &cmd}, func(state.Result) error {
		if home != "" && home != cmd.Name {
			fmt.Fprintf(s.err, "It belongs to an earlier VDI of that name, so it is listed under %s.\n", home)
		}
		return nil
	})
}

// grantedTo warns of the users who get a VDI that takes this free name; "": there are none. Rights
// belong to names, and the name may have been given to somebody else since the deletion.
func grantedTo(m *state.Map, name string) string {
	var users []string
	for _, u := range m.Access.Users {
		if !u.Operates() && u.Knows(name) {
			users = append(users, u.Name)
		}
	}
	if users == nil || m.Working(name) != nil {
		return ""
	}
	return fmt.Sprintf("These users have a grant for the name %s, and will have access to the data: %s.", name, strings.Join(users, ", "))
}

// purgeTrashed is `vdi delete --purge` for what is in the trash. done is false if the command means
// a VDI or a snapshot that is not deleted yet.
func (s *shell) purgeTrashed(c *cli.Context, name, subject string) (done bool, err error) {
	var items []admin.TrashItem
	err = s.ask(c, func(ctx context.Context, a *admin.Client) error {
		m, err := a.Family(ctx, name)
		if err == nil && m.AtLevel(3) {
			items, err = a.Trash(ctx, name)
		}
		if err != nil {
			return err
		}
		if items, err = meantForPurge(c, m, name, items); err != nil {
			return fmt.Errorf("Failed to purge %s: %w", subject, err)
		}
		return nil
	})
	if err != nil || len(items) == 0 {
		return false, err
	}
	cmd := state.PurgeTrash{Name: name}
	var words []string
	for _, it := range items {
		cmd.Items, words = append(cmd.Items, it.ID), append(words, fmt.Sprintf("item %d (%s, %s)", it.ID, contentsOf(it), minute(it.Deleted)))
	}
	if err := s.confirm(c, fmt.Sprintf("This destroys what the trash has of %s: %s.", name, strings.Join(words, ", "))); err != nil {
		return false, err
	}
	return true, s.tell(c, "Failed to purge "+subject, state.Command{PurgeTrash: &cmd}, nil)
}

// meantForPurge chooses among the trash of a name. It refuses to guess between a living VDI or
// snapshot and a deleted one of the same name.
func meantForPurge(c *cli.Context, m *state.Map, name string, items []admin.TrashItem) ([]admin.TrashItem, error) {
	snap := c.String("snapshot")
	if c.IsSet("id") {
		if items = slices.DeleteFunc(items, func(it admin.TrashItem) bool { return it.ID != c.Uint64("id") }); len(items) == 0 {
			return nil, fmt.Errorf("the trash has no item %d of that name: %w", c.Uint64("id"), fs.ErrNotExist)
		}
		return items, nil
	}
	if snap != "" {
		items = slices.DeleteFunc(items, func(it admin.TrashItem) bool {
			return it.Kind != state.TrashedSnapshots || len(it.Snapshots) != 1 || it.Snapshots[0].Tag != snap && fmt.Sprint(it.Snapshots[0].ID) != snap
		})
	}
	if _, err := m.Lookup(name, snap); err != nil {
		if c.Bool("with-snapshots") && len(m.Snapshots(name)) > 0 {
			return nil, nil // their deletion takes the disk's trash with it
		}
		return items, nil
	}
	for _, it := range items {
		if snap != "" || it.Kind == state.TrashedVDI {
			return nil, fmt.Errorf("it exists, and the trash has an earlier one: add --id %d to purge that, or delete the present one without --purge first", it.ID)
		}
	}
	return nil, nil
}

// listTrash is `vdi list --trash`.
func (s *shell) listTrash(c *cli.Context) error {
	if err := arguments(c, "[NAME]"); err != nil {
		return err
	}
	return s.askFor(c, listTimeout, func(ctx context.Context, a *admin.Client) error {
		m, err := a.Family(ctx, "")
		items := []admin.TrashItem{}
		if err == nil && m.AtLevel(3) {
			items, err = a.Trash(ctx, c.Args().First())
		}
		if err != nil {
			return err
		}
		if !m.Trashes("") {
			fmt.Fprintln(s.err, noTrashWords(m))
		}
		return s.printTrash(style(c), items)
	})
}

func noTrashWords(m *state.Map) string {
	if !m.AtLevel(3) {
		return fmt.Sprintf("The trash needs level 3, and the cluster is at %d: `sheep cluster upgrade` raises it.", m.Level())
	}
	return "The trash is off: `sheep cluster set trash-time default` turns it on."
}

func (s *shell) printTrash(st output.Style, items []admin.TrashItem) error {
	if st == output.JSON {
		return output.Value(s.out, items)
	}
	t := output.NewTable(output.Column{Title: "Id", Width: 4, Right: true}, output.Column{Title: "Name", Width: 8},
		output.Column{Title: "Size", Width: 7, Right: true}, output.Column{Title: "Used", Width: 7, Right: true},
		output.Column{Title: "Deleted"}, output.Column{Title: "Left", Right: true}, output.Column{Title: "Contents"})
	for _, it := range items {
		raw, used := "-", "-"
		if it.Used != nil {
			raw, used = fmt.Sprint(*it.Used), units.Human(*it.Used)
		}
		if st == output.Raw {
			output.Fields(s.out, it.ID, it.Name, string(it.Kind), it.Size, raw, it.Deleted, it.Seconds, len(it.Snapshots))
			continue
		}
		t.Row(fmt.Sprint(it.ID), it.Name, units.Human(it.Size), used, minute(it.Deleted), timeLeft(time.Duration(it.Seconds)*time.Second), contentsOf(it))
	}
	if st == output.Raw {
		return nil
	}
	return t.Write(s.out)
}

func contentsOf(it admin.TrashItem) string {
	switch n := len(it.Snapshots); {
	case it.Kind == state.TrashedRollback:
		return "state before a rollback"
	case it.Kind == state.TrashedVDI && n == 0:
		return "VDI"
	case it.Kind == state.TrashedVDI:
		return "VDI with " + counted(n)
	case n == 1:
		return "snapshot " + cmp.Or(it.Snapshots[0].Tag, fmt.Sprint(it.Snapshots[0].ID))
	default:
		return counted(n)
	}
}

// timeLeft writes a duration as 24h, 1h30m or 45s.
func timeLeft(d time.Duration) string {
	if d < time.Minute {
		return d.String()
	}
	text := strings.TrimSuffix(d.Truncate(time.Minute).String(), "0s")
	return strings.Replace(text, "h0m", "h", 1)
}

func (s *shell) describeTrash(t *admin.Trash) {
	if t == nil {
		return
	}
	items := fmt.Sprintf("%d items", t.Items)
	if t.Items == 1 {
		items = "1 item"
	}
	s.printf("Trash: %s, %s\n", items, units.Human(t.Bytes))
}
