package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

func (s *shell) vdiSnapshotCommand() *command {
	return &command{Command: cli.Command{Name: "snapshot", Usage: "take a snapshot of a VDI, or of several VDIs at the same moment", Action: s.vdiSnapshot, Flags: withAsk(
		&cli.StringFlag{Name: "snapshot", Aliases: []string{"s"}, Usage: "the snapshot's `TAG`; without one it has only its number"}, verboseFlag,
		&cli.BoolFlag{Name: "quiesce", Usage: "freeze the guest that the setting guest names; if that fails, warn and take the snapshot anyway"}, ifMatchFlag)},
		Topic:    "Snapshots and clones",
		Args:     []argument{{Name: "NAME", Help: "a VDI's name; NAME:TAG also gives the snapshot's tag", Kind: cmdline.NewSnapshot, Complete: cmdline.VDIs, Repeated: true}},
		Examples: []string{"sheep vdi snapshot vm1:monday", "sheep vdi snapshot db db-log -s before-upgrade"}}
}

func (s *shell) vdiSnapshot(c *cli.Context) error {
	names, err := severalNames(c)
	if err != nil {
		return err
	}
	if err := state.CheckTag(c.String("snapshot")); err != nil {
		return usagef("%v", err) // the original's words, alone on their line
	}
	return s.manage(c, "Failed to create snapshot for "+strings.Join(names, ", "), func(ctx context.Context, m *manage.Client) error {
		m, err := ifMatch(c, m, names...)
		if err != nil {
			return err
		}
		list, err := m.TakeGroupSnapshot(ctx, manage.GroupSnapshotRequest{VDIs: names, Tag: c.String("snapshot"), Quiesce: c.Bool("quiesce")})
		if err == nil && style(c) == output.JSON {
			return output.Value(s.out, list)
		}
		for i := 0; i < len(list) && err == nil && c.Bool("verbose"); i++ {
			var v *state.VDI
			if _, v, err = m.Find(ctx, names[i], fmt.Sprint(list[i].ID)); err == nil {
				s.printVids(c, "new VID of original VDI: %s, VDI ID of newly created snapshot: %s\n", fmt.Sprintf("%06x", v.Next), fmt.Sprintf("%06x", v.Vid))
			}
		}
		return err
	})
}

func (s *shell) vdiRollbackCommand() *command {
	return &command{Command: cli.Command{Name: "rollback", Usage: "roll VDIs back to a snapshot or a time, all or none", Action: s.vdiRollback,
		Flags: withAsk(snapshotFlag, atFlag, forceFlag,
			&cli.BoolFlag{Name: "undo", Usage: "undo the last rollback"},
			&cli.BoolFlag{Name: "purge", Usage: "do not keep the current contents in the trash"}, ifMatchFlag)},
		Topic: "Snapshots and clones", Args: []argument{repeated(snapshotArg)}, Values: values{"snapshot": cmdline.Snapshots},
		Examples: []string{"sheep vdi rollback vm1:monday", "sheep vdi rollback db db-log --at 14:02:30", "sheep vdi rollback vm1 --undo"}}
}

func (s *shell) vdiRollback(c *cli.Context) error {
	r := manage.RollbackRequest{Name: c.Args().First(), Snapshot: c.String("snapshot"), Purge: c.Bool("purge")}
	names, twice := severalNames(c)
	at, err := atOption(c, r.Snapshot)
	switch undo := c.Bool("undo"); {
	case twice != nil || err != nil:
		return cmp.Or(twice, err)
	case undo && (c.IsSet("snapshot") || r.Purge):
		return usagef("sheep vdi rollback: --undo takes neither -s nor --purge")
	case undo && c.IsSet("at"):
		return usagef("sheep vdi rollback: --undo takes no time")
	case c.IsSet("at") || len(names) > 1 && (undo || r.Snapshot != ""):
		return s.rollBackGroup(c, manage.GroupRollbackRequest{VDIs: names, At: at, Snapshot: r.Snapshot, Undo: undo, Purge: r.Purge})
	case undo:
		return perform(s, c, "Failed to undo the rollback of VDI "+r.Name, (*manage.Client).UndoRollback, manage.VDIRequest{Name: r.Name})
	case r.Snapshot == "":
		return usagef("sheep vdi rollback: name a snapshot of %s with -s", r.Name)
	}
	err = perform(s, c, fmt.Sprintf("Failed to roll back VDI %s to snapshot %s", r.Name, r.Snapshot), (*manage.Client).RollBack, r)
	return accessOf(c).Direct(err)
}

func (s *shell) vdiDeleteCommand() *command {
	return &command{Command: cli.Command{Name: "delete", Usage: "delete VDIs, or one snapshot of each", Action: s.vdiDelete, Flags: withAsk(snapshotFlag, forceFlag,
		&cli.BoolFlag{Name: "with-snapshots", Usage: "also delete all its snapshots, which otherwise stay"},
		&cli.BoolFlag{Name: "purge", Usage: "destroy it at once, or remove it from the trash"}, itemFlag, ifMatchFlag)},
		Topic: "Basics", Args: []argument{{Name: "NAME", Help: "a VDI's name", Kind: cmdline.OwnTag, Complete: cmdline.Exports, Repeated: true}},
		Values:   values{"snapshot": cmdline.Snapshots},
		Examples: []string{"sheep vdi delete vm1:monday", "sheep vdi delete vm1 --with-snapshots", "sheep vdi delete scratch --purge"}}
}

func (s *shell) vdiDelete(c *cli.Context) error {
	names, err := severalNames(c)
	r := manage.DeleteRequest{Snapshot: c.String("snapshot"), WithSnapshots: c.Bool("with-snapshots"), Purge: c.Bool("purge"), Resend: c.Bool("force")}
	switch {
	case err != nil:
		return err
	case r.Snapshot == "" && c.IsSet("snapshot"):
		return usagef("sheep vdi delete: the snapshot's tag is empty")
	case c.IsSet("id") && (!r.Purge || r.Snapshot != "" || strings.Contains(strings.Join(names, ""), ":") || r.WithSnapshots):
		return usagef("sheep vdi delete: --id needs --purge, and takes neither -s nor --with-snapshots")
	}
	if err := s.refuseLooseTag(c, names, r); err != nil {
		return err
	}
	for i, name := range names {
		r := r
		if r.Name = name; strings.Contains(name, ":") {
			r.Name, r.Snapshot, _ = strings.Cut(name, ":")
		}
		err := s.deleteOne(c, r)
		if err == nil {
			continue
		}
		if i+1 < len(names) {
			err = fmt.Errorf("%w; not deleted either: %s", err, strings.Join(names[i+1:], ", "))
		}
		if i > 0 {
			err = fmt.Errorf("%w; already deleted: %s", err, strings.Join(names[:i], ", "))
		}
		return err
	}
	return nil
}

// refuseLooseTag refuses `vdi delete vm monday` if monday is no VDI, but a snapshot of vm. The
// command would delete vm, and only then fail. Other names that do not exist fail in their turn.
func (s *shell) refuseLooseTag(c *cli.Context, names []string, r manage.DeleteRequest) error {
	var m *state.Map // fetched only if a name is no VDI
	for i, name := range names {
		if i == 0 || r.Snapshot != "" || strings.Contains(name, ":") {
			continue
		}
		_, err := s.find(c, name, "")
		if err == nil {
			continue
		}
		if m == nil {
			if m, err = requestWithin(s, c, listTimeout, "Failed to delete "+strings.Join(names, ", "), (*manage.Client).Map); err != nil {
				return err
			}
		}
		if r.Purge && len(m.TrashOf(name)) > 0 || r.WithSnapshots && len(m.Snapshots(name)) > 0 {
			continue // what a deleted VDI of that name has left
		}
		for _, earlier := range names[:i] {
			if tag := cmp.Or(snapshotNamed(m, earlier, name), snapshotNamed(m, earlier, strings.TrimPrefix(name, "@"))); tag != "" {
				return &coded{exitMissing, fmt.Sprintf("Nothing was deleted: %s is not a VDI, but a snapshot of %s; to delete the snapshot, write %s",
					name, earlier, state.Quote(earlier+":"+tag))}
			}
		}
	}
	return nil
}

// snapshotNamed returns tag if a VDI has a snapshot with that tag or number, also in the trash, and
// "" otherwise.
func snapshotNamed(m *state.Map, name, tag string) string {
	trashed := func(it state.TrashItem) bool { return it.Snapshot(tag) != nil }
	if _, err := m.Lookup(name, tag); err == nil || slices.ContainsFunc(m.TrashOf(name), trashed) {
		return tag
	}
	return ""
}

func (s *shell) deleteOne(c *cli.Context, r manage.DeleteRequest) error {
	if c.IsSet("id") {
		return perform(s, c, "Failed to purge VDI "+r.Name, (*manage.Client).PurgeTrash, manage.PurgeRequest{Name: r.Name, ID: c.Uint64("id")})
	}
	d, err := call(s, c, "Failed to delete "+subject(r.Name, r.Snapshot), (*manage.Client).DeleteVDI, r)
	if d.Remains != nil && c.Bool("force") && !s.dog { // otherwise it was part of the question
		fmt.Fprintln(s.err, advised(*d.Remains))
	}
	if d.Remains != nil && err == nil && c.Bool("raw") && !s.dog { // zfs destroy -r takes the snapshots along
		fmt.Fprintln(s.err, "Warning: -r stands for --raw, not for --with-snapshots.")
	}
	return s.explainMissing(c, accessOf(c).Direct(err), cmdline.OwnTag, r.Snapshot, r.Name)
}

func subject(name, snap string) string {
	if snap != "" {
		return fmt.Sprintf("snapshot %s of VDI %s", snap, name)
	}
	return "VDI " + name
}

func (s *shell) vdiUndeleteCommand() *command {
	return &command{Command: cli.Command{Name: "undelete", Usage: "bring a deleted VDI or snapshot back from the trash", Action: s.vdiUndelete,
		Flags: withAsk(snapshotFlag, itemFlag, forceFlag,
			&cli.StringFlag{Name: "as", Usage: "give the VDI the name `NEW`, or the snapshot that tag"})},
		Topic: "Basics", Args: []argument{{Name: "NAME", Help: "a VDI's name", Kind: cmdline.Snapshot, Complete: cmdline.Trashed}},
		Values: values{"snapshot": cmdline.TrashedSnapshots}, Examples: []string{"sheep vdi undelete vm1", "sheep vdi undelete vm1 --as vm1-old", "sheep vdi undelete vm1:monday"}}
}

func (s *shell) vdiUndelete(c *cli.Context) error {
	r := manage.UndeleteRequest{Name: c.Args().First(), Snapshot: c.String("snapshot"), As: c.String("as"), ID: c.Uint64("id")}
	if r.Snapshot == "" && c.IsSet("snapshot") || r.As == "" && c.IsSet("as") || r.ID == 0 && c.IsSet("id") {
		return usagef("sheep vdi undelete: -s, --as and --id each need a value that is not empty or 0")
	}
	v, err := call(s, c, "Failed to undelete "+subject(r.Name, r.Snapshot), (*manage.Client).Undelete, r)
	if err != nil {
		return err
	}
	if r.Snapshot != "" {
		return s.printMade(c, v.Name, cmp.Or(r.As, r.Snapshot))
	}
	return s.printMade(c, v.Name, "")
}

// listTrash is `vdi list --trash`. name, pattern and tag each select, unless they are empty.
func (s *shell) listTrash(c *cli.Context, name, pattern, tag string) error {
	tagged := func(snap manage.Snapshot) bool { return snap.Tag == tag || fmt.Sprint(snap.ID) == tag }
	unwanted := func(it manage.TrashItem) bool {
		return pattern != "" && !state.Selects(pattern, it.Name) || tag != "" && !slices.ContainsFunc(it.Snapshots, tagged)
	}
	return s.askFor(c, listTimeout, func(ctx context.Context, a *manage.Client) error {
		m, err := a.Cluster.Family(ctx, "")
		if err != nil {
			return err
		}
		if !m.Formatted() {
			return state.ErrUnformatted
		}
		items, err := a.Trash(ctx, name)
		if err != nil {
			return err
		}
		if !m.Trashes("") {
			fmt.Fprintln(s.err, "The trash is off: `sheep cluster set trash-time default` turns it on.")
		}
		return s.printTrash(style(c), slices.DeleteFunc(items, unwanted))
	})
}

func (s *shell) printTrash(st output.Style, items []manage.TrashItem) error {
	t := output.NewTable(output.Column{Title: "Id", Width: 4, Right: true}, output.Column{Title: "Name", Width: 8},
		output.Column{Title: "Size", Width: 7, Right: true}, output.Column{Title: "Used", Width: 7, Right: true},
		output.Column{Title: "Deleted"}, output.Column{Title: "Left", Right: true}, output.Column{Title: "Contents"})
	for _, it := range items {
		raw, used := "-", "-"
		if it.Used != nil {
			raw, used = fmt.Sprint(*it.Used), units.Human(*it.Used)
		}
		t.Record(it.ID, it.Name, string(it.Kind), it.Size, raw, it.Deleted, it.Seconds, len(it.Snapshots))
		t.Row(fmt.Sprint(it.ID), it.Name, units.Human(it.Size), used, units.Minute(it.Deleted), units.Duration(time.Duration(it.Seconds)*time.Second), it.Contents())
	}
	return t.Print(s.out, st, items)
}

func (s *shell) describeTrash(t *manage.Trash) {
	if t == nil {
		return
	}
	s.printf("Trash: %s, %s\n", units.Count(t.Items, "item", "items"), units.Human(t.Bytes))
}
