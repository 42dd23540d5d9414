package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

var newCopiesFlag = &cli.IntFlag{Name: "copies", Aliases: []string{"c"}, DefaultText: "none", Usage: "keep `N` copies"}

func (s *shell) alterCopyCommand() *cli.Command {
	return &cli.Command{Name: "alter-copy", Usage: "change the number of copies of a VDI, its snapshots and their clones, also while they are in use",
		ArgsUsage: "NAME", Action: s.alterCopy(false), Flags: withAsk(newCopiesFlag, forceFlag,
			&cli.BoolFlag{Name: "no-wait", Usage: "return at once; the cluster goes on by itself"})}
}

// newCopies reads --copies, checks that the cluster can hold so many, and fetches the family of a
// name. what begins its errors.
func (s *shell) newCopies(c *cli.Context, what, name string) (copies int, m *state.Map, err error) {
	if copies, err = copiesOption(c); err != nil {
		return 0, nil, err
	}
	if copies == 0 {
		return 0, nil, usagef("%s: say how many copies with --copies N", c.Command.HelpName)
	}
	err = s.ask(c, func(ctx context.Context, a *admin.Client) error {
		if m, err = a.Family(ctx, name); err != nil {
			return err
		}
		switch {
		case !m.Formatted():
			return state.ErrUnformatted
		case !m.AtLevel(2):
			return fmt.Errorf("that needs level 2, and the cluster is at level %d: `sheep cluster upgrade` raises it", m.Level())
		}
		return enoughNodes(ctx, a, copies)
	})
	if err != nil {
		return 0, nil, fmt.Errorf("%s: %w", what, err)
	}
	return copies, m, nil
}

// alterCopy is `vdi alter-copy`. original: it answers as dog did.
func (s *shell) alterCopy(original bool) cli.ActionFunc {
	return func(c *cli.Context) error {
		if err := arguments(c, "NAME"); err != nil {
			return err
		}
		name := c.Args().First()
		what := "Failed to change the copies of VDI " + name
		copies, m, err := s.newCopies(c, what, name)
		if err != nil {
			return err
		}
		v, err := lookup(m, name, "")
		if err != nil {
			return err
		}
		old, who := m.CopiesOf(v), familyWords(m, v)
		if copies < old {
			err = s.confirm(c, fmt.Sprintf("%s will have %s instead of %d.", who, nCopies(copies), old))
		} else if copies > old && m.TransferOf(v.Root) == nil {
			err = s.confirmRoom(c, m, v, copies-old)
		}
		if err != nil {
			return err
		}
		var begun uint64
		err = s.tell(c, what, state.Command{AlterCopy: &state.AlterCopy{Name: name, Copies: copies}}, func(r state.Result) error {
			begun = r.Index
			return nil
		})
		if err != nil || c.Bool("no-wait") {
			return err
		}
		if err := s.followTransfer(c, v, copies, begun); err != nil {
			return err
		}
		if original {
			fmt.Fprintf(s.err, "%s's redundancy level is set to %d, the old one was %d.\n", name, copies, old)
		} else if style(c) == output.Text {
			s.printf("%s has %s.\n", who, nCopies(copies))
		}
		return nil
	}
}

// confirmRoom asks before more copies fill the cluster, which would stop the writes of all guests.
func (s *shell) confirmRoom(c *cli.Context, m *state.Map, v *state.VDI, more int) error {
	var need, free uint64
	err := s.ask(c, func(ctx context.Context, a *admin.Client) error {
		usage, err := a.Usage(ctx, true)
		if err != nil {
			return err
		}
		for _, w := range m.VDIs {
			if w.Root == v.Root {
				need += usage[w.Vid] * uint64(more)
			}
		}
		nodes, err := a.Nodes(ctx)
		for _, n := range nodes {
			if n.Self == nil || n.VNodes == 0 {
				continue
			}
			for _, d := range n.Self.Disks {
				free += d.Avail
			}
		}
		return err
	})
	if err != nil || need <= free {
		return err
	}
	return s.confirm(c, fmt.Sprintf("The new copies need %s, and the nodes have %s free.", units.Human(need), units.Human(free)))
}

func nCopies(n int) string {
	if n == 1 {
		return "1 copy"
	}
	return fmt.Sprintf("%d copies", n)
}

// familyWords names a disk, and the other disks that share its copies.
func familyWords(m *state.Map, v *state.VDI) string {
	const namesMax = 10
	var others []string
	for _, w := range living(m) {
		if w.Root == v.Root && w.Name != v.Name {
			others = append(others, w.Name)
		}
	}
	if others = slices.Compact(others); len(others) == 0 {
		return "VDI " + v.Name
	}
	if n := len(others); n > namesMax {
		others = append(others[:namesMax], fmt.Sprintf("%d more", n-namesMax))
	}
	return fmt.Sprintf("VDI %s (and with it %s)", v.Name, strings.Join(others, ", "))
}

// stallAfter is how long a transfer may stand still before the command says so.
const stallAfter = 30 * time.Second

// followTransfer shows progress until the family of v has its copies. The transfer is in the map
// from index begun on.
func (s *shell) followTransfer(c *cli.Context, v *state.VDI, copies int, begun uint64) error {
	const goesOn = "the change of copies goes on, and `sheep cluster info` shows how far it is"
	p := s.newProgress("Groups with "+nCopies(copies), false)
	defer p.end()
	done, since := 0, time.Now()
	for {
		var m *state.Map
		err := s.ask(c, func(ctx context.Context, a *admin.Client) (err error) {
			m, err = a.FamilyAfter(ctx, v.Name, begun-1)
			return err
		})
		switch {
		case c.Context.Err() != nil:
			return &coded{exitFailed, "Interrupted; " + goesOn}
		case err != nil:
			return fmt.Errorf("The node does not answer; %s: %w", goesOn, err)
		case m.Index < begun:
			continue
		}
		t := m.TransferOf(v.Root)
		if t == nil {
			return hasCopies(m, v, copies)
		}
		now := admin.DescribeTransfer(m, t)
		if now.Done != done {
			done, since = now.Done, time.Now()
		} else if time.Since(since) > stallAfter {
			since = time.Now()
			fmt.Fprintf(s.err, "Waiting: %s. `sheep cluster info` shows nodes that are down and disks that are full.\n", now.Text())
		}
		p.set(int64(now.Done), int64(now.Groups))
		select {
		case <-time.After(500 * time.Millisecond):
		case <-c.Context.Done():
		}
	}
}

// hasCopies checks the outcome of a transfer that has ended.
func hasCopies(m *state.Map, v *state.VDI, copies int) error {
	i := slices.IndexFunc(m.VDIs, func(w *state.VDI) bool { return w.RootGen == v.RootGen })
	if i < 0 {
		return fmt.Errorf("VDI %s was renamed or deleted meanwhile: see `sheep vdi list`", v.Name)
	}
	if now := m.CopiesOf(m.VDIs[i]); now != copies {
		return fmt.Errorf("VDI %s has %s: another command changed the number meanwhile", v.Name, nCopies(now))
	}
	return nil
}
