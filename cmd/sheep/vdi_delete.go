package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

const (
	// of asking how much space is taken, which a deletion does not wait for longer
	usageTimeout    = 10 * time.Second
	stayingNamesMax = 20 // snapshots that a deletion names of those that stay
)

func (s *shell) vdiDelete(c *cli.Context) error {
	names, err := severalNames(c)
	if err != nil {
		return err
	}
	for i, name := range names {
		err := s.deleteOne(c, name)
		if rest := names[i+1:]; err != nil && len(rest) > 0 {
			return fmt.Errorf("%w; not deleted either: %s", err, strings.Join(rest, ", "))
		} else if err != nil {
			return err
		}
	}
	return nil
}

func (s *shell) deleteOne(c *cli.Context, name string) error {
	cmd := state.DeleteVDI{Name: name, Snap: c.String("snapshot")}
	all := c.Bool("with-snapshots")
	switch {
	case cmd.Snap == "" && c.IsSet("snapshot"):
		return usagef("sheep vdi delete: the snapshot's tag is empty")
	case cmd.Snap != "" && all:
		return usagef("sheep vdi delete: use either -s SNAPSHOT or --with-snapshots")
	case c.IsSet("id") && (!c.Bool("purge") || cmd.Snap != "" || all):
		return usagef("sheep vdi delete: --id needs --purge, and takes neither -s nor --with-snapshots")
	}
	subject := "VDI " + cmd.Name
	if cmd.Snap != "" {
		subject = fmt.Sprintf("snapshot %s of VDI %s", cmd.Snap, cmd.Name)
	}
	if c.Bool("purge") {
		if done, err := s.purgeTrashed(c, name, subject); done || err != nil {
			return err
		}
	}
	what, rest := subject, ""
	var keep time.Duration // in the trash
	err := s.ask(c, func(ctx context.Context, a *admin.Client) error {
		m, err := a.Family(ctx, cmd.Name)
		if err != nil {
			return err
		}
		if cmd.Purge = c.Bool("purge") && m.AtLevel(3); m.Trashes(name) && !cmd.Purge {
			keep = m.Settings.TrashTime
		}
		snaps := m.Snapshots(cmd.Name)
		v, err := lookup(m, cmd.Name, cmd.Snap)
		switch {
		case err != nil && !(all && len(snaps) > 0):
			// what a deleted disk left can be deleted as a whole, too
			return err
		case v.CheckUnprotected() != nil:
			return fmt.Errorf("Failed to delete %s: %w", subject, v.CheckUnprotected())
		case cmd.Snap != "" || len(snaps) == 0:
			rest = readersOf(m, v)
			return nil
		case !all:
			rest = staying(m, v, snaps, usageOf(ctx, a)) + readersOf(m, v)
			return nil
		}
		what, rest = withSnapshots(v, snaps), clonesOf(m, snaps)+readersOf(m, append(snaps, v)...)
		cmd.Snapshots = m.Index
		// This refuses what the cluster's level does not know: older nodes cannot read it.
		if _, err := m.EncodeCommand(&state.Command{DeleteVDI: &cmd}); err != nil {
			return fmt.Errorf("Failed to delete %s: %w", subject, err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	rest = strings.TrimSpace(rest)
	if err := s.confirm(c, strings.TrimSpace(fateOf(what, keep)+" "+rest)); err != nil {
		return err
	}
	return s.ask(c, func(ctx context.Context, a *admin.Client) error {
		if _, err := propose(ctx, a, &state.Command{ID: rand.Text(), Time: time.Now(), DeleteVDI: &cmd}); err != nil {
			return fmt.Errorf("Failed to delete %s: %w", subject, err)
		}
		if rest != "" && c.Bool("force") { // whoever was asked has read it
			fmt.Fprintln(s.err, rest)
		}
		return nil
	})
}

// fateOf says what a deletion does. keep is how long the trash keeps it; 0: not at all.
func fateOf(what string, keep time.Duration) string {
	if keep == 0 {
		return "This destroys " + what + " and everything that only it holds."
	}
	return fmt.Sprintf("This deletes %s. The trash keeps it for %s, unless space runs short.", what, timeLeft(keep))
}

// readersOf says who still reads what is to be deleted, "" if nobody does.
func readersOf(m *state.Map, vs ...*state.VDI) (text string) {
	for _, v := range vs {
		if v == nil { // deleted before its snapshots
			continue
		}
		if names := admin.OwnersOf(m.ReadersOf(v.Vid)); names != nil {
			text += fmt.Sprintf(" %s is being read by %s, and takes space until that has ended.", v.Address(), strings.Join(names, ", "))
		}
	}
	return text
}

// usageOf is nil if not every node answers in time.
func usageOf(ctx context.Context, a *admin.Client) admin.Usage {
	ctx, cancel := context.WithTimeout(ctx, usageTimeout)
	defer cancel()
	usage, err := a.Usage(ctx, true)
	if err != nil {
		return nil
	}
	return usage
}

// staying says which snapshots outlive their disk, and how much space they take.
func staying(m *state.Map, disk *state.VDI, snaps []*state.VDI, usage admin.Usage) string {
	size := "space"
	if usage != nil {
		size = units.Human(heldBy(m, disk, snaps, usage))
	}
	verb, them := "stay and take", "them"
	if len(snaps) == 1 {
		verb, them = "stays and takes", "it"
	}
	names := snaps[:min(len(snaps), stayingNamesMax)]
	more := ""
	if n := len(snaps) - len(names); n > 0 {
		more = fmt.Sprintf(", and %d more", n)
	}
	return fmt.Sprintf("%s of %s %s %s: %s%s. `sheep vdi delete %s --with-snapshots` deletes %s.", counted(len(snaps)), disk.Name, verb, size, addressesOf(names), more, disk.Name, them)
}

// heldBy is how much space snapshots take once their disk is deleted: what lies in them, and in
// deleted ones beneath them that nobody else reads.
func heldBy(m *state.Map, disk *state.VDI, snaps []*state.VDI, usage admin.Usage) (bytes uint64) {
	others := map[uint32]bool{}
	for _, v := range m.VDIs {
		if v.State != state.Deleted && v.Root == disk.Root && v != disk && !slices.Contains(snaps, v) {
			for _, above := range m.Chain(v.Vid) {
				others[above.Vid] = true
			}
		}
	}
	counted := map[uint32]bool{}
	for _, s := range snaps {
		for _, above := range m.Chain(s.Vid) {
			if v := m.VDI(above.Vid); !counted[v.Vid] && (v == s || v.State == state.Deleted && !others[v.Vid]) {
				counted[v.Vid] = true
				bytes += usage[v.Vid]
			}
		}
	}
	return bytes
}

// withSnapshots names a disk, nil if it was deleted before, and all of its snapshots.
func withSnapshots(disk *state.VDI, snaps []*state.VDI) string {
	if disk == nil {
		return fmt.Sprintf("%s of a deleted VDI (%s)", counted(len(snaps)), addressesOf(snaps))
	}
	return fmt.Sprintf("VDI %s with %s (%s)", disk.Name, counted(len(snaps)), addressesOf(snaps))
}

// clonesOf names the disks that stand on snapshots of another, "" if there are none.
func clonesOf(m *state.Map, snaps []*state.VDI) string {
	var names []string
	for _, v := range living(m) {
		if v.Root != snaps[0].Root || v.Name == snaps[0].Name || slices.Contains(names, v.Name) {
			continue
		}
		if slices.ContainsFunc(m.Chain(v.Vid), func(a state.VidGen) bool {
			return slices.ContainsFunc(snaps, func(s *state.VDI) bool { return s.Vid == a.Vid })
		}) {
			names = append(names, v.Name)
		}
	}
	if names == nil {
		return ""
	}
	return "Clones keep all their data: " + strings.Join(names, ", ") + "."
}

func counted(snapshots int) string {
	if snapshots == 1 {
		return "1 snapshot"
	}
	return fmt.Sprintf("%d snapshots", snapshots)
}

func addressesOf(vs []*state.VDI) string {
	names := make([]string, len(vs))
	for i, v := range vs {
		names[i] = v.Address()
	}
	return strings.Join(names, ", ")
}
