package main

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
)

func (s *shell) vdiLockCommand() *command {
	return &command{Command: cli.Command{Name: "lock", Usage: "list and break the locks of clients"}, Topic: "Writers", Below: []*command{
		{Command: cli.Command{Name: "list", Usage: "list the clients that have a VDI or a snapshot open", Flags: withAsk(), Action: s.lockList},
			Args: []argument{selectionArg}, Examples: []string{"sheep vdi lock list"}},
		{Command: cli.Command{Name: "unlock", Usage: "break the lock on a VDI; its client gets I/O errors", Flags: withAsk(forceFlag, ifMatchFlag), Action: s.lockUnlock},
			Args: []argument{vdiArg}, Examples: []string{"sheep vdi lock unlock vm1"}},
	}}
}

func (s *shell) lockList(c *cli.Context) error {
	locks, err := call(s, c, "", (*manage.Client).ListLocks, struct{}{})
	if err != nil {
		return err
	}
	if name, tag, _ := strings.Cut(c.Args().First(), ":"); c.NArg() > 0 {
		sel := s.selectVDIs(c, name)
		locks = slices.DeleteFunc(locks, func(l manage.Lock) bool {
			return name == "" || !sel.has(l.Name) || tag != "" && l.Tag != tag && fmt.Sprint(l.ID) != tag
		})
		if len(locks) == 0 && sel.pattern == "" { // a mistyped name must not look unused
			if _, err := s.find(c, name, tag); err != nil {
				return err
			}
		}
	}
	if style(c) == output.Text && !s.dog && len(locks) > 0 {
		nameOwners(s.mapForHints(c), locks)
	}
	owner := "Client"
	if s.dog {
		owner = "Owner node(s)"
	}
	if style(c) == output.Text {
		slices.SortStableFunc(locks, func(a, b manage.Lock) int { return strings.Compare(a.Name, b.Name) })
	}
	columns := []output.Column{{Width: 1}, {Title: "Name", Width: 8, Gap: 1}, {Title: "Id", Width: 5, Right: true, Gap: 1},
		{Title: "VDI id", Width: 7, Right: true, Gap: 1}, {Title: "Since", Width: 19}, {Title: owner}, {Title: "Access"}, {Title: "Guest", Optional: true}}
	t := output.NewTable(columns...)
	for _, l := range locks {
		row := []string{"", l.Name, fmt.Sprint(l.ID), l.Vid, l.Since.Local().Format(time.DateTime), l.Owner, l.Access(), l.Guest}
		if s.dog && row[6] == "writes" { // its scripts take the last word of a writer's line for the owner
			row[6] = ""
		}
		t.Row(row...)
		fields := []any{l.Name, l.ID, l.Vid, l.Since, l.Owner}
		if l.ReadOnly {
			fields = append(fields, "reads")
		}
		t.Record(fields...)
	}
	return t.Print(s.out, style(c), locks)
}

// nameOwners replaces the addresses of nodes by their names. m may be nil.
func nameOwners(m *state.Map, locks []manage.Lock) {
	if m == nil {
		return
	}
	names := manage.Labels{}
	for _, n := range m.Nodes {
		if !n.Removed && m.NodeTitle(n.ID) == n.Name {
			names[n.Addr] = n.Name
		}
	}
	for i := range locks {
		locks[i].Owner = names.Spell(locks[i].Owner)
	}
}

func (s *shell) lockUnlock(c *cli.Context) error {
	r := manage.VDIRequest{Name: c.Args().First()}
	return perform(s, c, "Failed to unlock VDI "+r.Name, (*manage.Client).UnlockVDI, r)
}

func (s *shell) vdiHandoverCommand() *command {
	return &command{Command: cli.Command{Name: "handover", Usage: "let a second client take a VDI over with its first write, for a live migration", Action: s.vdiHandover,
		Flags: withAsk(
			&cli.StringFlag{Name: "to", DefaultText: "any", Usage: "only a client on `HOST`"},
			&cli.DurationFlag{Name: "for", Value: manage.DefaultHandoverTime, Usage: "how long the client may take to open the VDI"},
			&cli.BoolFlag{Name: "read-only", Usage: "the guest only reads the VDI, so other programs on its new host may write it"},
			&cli.BoolFlag{Name: "cancel", Usage: "cancel the handover; a client that has opened the VDI for it becomes read-only"}, ifMatchFlag)},
		Topic: "Writers", Args: []argument{vdiArg}, Examples: []string{"sheep vdi handover vm1 --to host2"}}
}

func (s *shell) vdiHandover(c *cli.Context) error {
	r := manage.HandoverRequest{Name: c.Args().First(), To: c.String("to"), Seconds: c.Duration("for").Seconds(), ReadOnly: c.Bool("read-only")}
	switch {
	case c.Bool("cancel") && (c.IsSet("to") || c.IsSet("for")):
		return usagef("sheep vdi handover: --cancel takes neither --to nor --for")
	case c.Bool("cancel") && r.ReadOnly:
		return usagef("sheep vdi handover: --cancel does not take --read-only")
	case c.Bool("cancel"):
		return perform(s, c, "Failed to cancel the handover of VDI "+r.Name, (*manage.Client).CancelHandover, manage.VDIRequest{Name: r.Name})
	case c.IsSet("to") && r.To == "":
		return usagef("sheep vdi handover: --to needs a host")
	case r.Seconds <= 0:
		return usagef("sheep vdi handover: --for must be more than 0")
	}
	return perform(s, c, "Failed to hand over VDI "+r.Name, (*manage.Client).HandOver, r)
}
