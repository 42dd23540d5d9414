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

func (s *shell) recoverCommand() *cli.Command {
	return &cli.Command{Name: "recover", Usage: "the last word when nodes will never return", Subcommands: []*cli.Command{
		{Name: "force", Usage: "let groups go on without the nodes they wait for; may lose data", Flags: withAsk(forceFlag), Action: s.recoverForce},
	}}
}

// stuck is what waits for nodes that are not in service, or has lost its copies, and what force
// would make of it.
type stuck struct {
	groups  map[state.GroupID]fate
	terms   []state.GroupTerm // of groups
	missing []state.NodeID    // who is waited for
	failed  []state.NodeID    // whose disks
	// who is down, and has a newer copy than what a group would go on with
	better []state.NodeID
}

// fate is what force would make of a group.
type fate struct {
	state.Fate
	left time.Time // since when an older copy is older
}

// stuckGroups finds them.
func stuckGroups(m *state.Map) stuck {
	k := stuck{groups: map[state.GroupID]fate{}}
	note := func(list *[]state.NodeID, id state.NodeID) {
		if !slices.Contains(*list, id) {
			*list = append(*list, id)
		}
	}
	var leased []state.Member
	for _, n := range m.Nodes {
		if n.Up {
			leased = append(leased, m.Current(n.ID))
		}
	}
	for _, g := range m.Groups {
		whole := true
		for _, b := range g.InSync {
			if !m.InService(b) {
				note(&k.missing, b.Node)
				whole = false
			}
		}
		if g.Lost() {
			note(&k.failed, g.Primary.Node)
		} else if whole {
			continue
		}
		what, set, left := m.Fate(g, leased)
		k.groups[g.ID] = fate{what, left}
		k.terms = append(k.terms, state.GroupTerm{Group: g.ID, Term: g.Term})
		if what != state.Older && what != state.Empty {
			continue
		}
		term := uint64(0) // of the copy that it would go on with
		for _, c := range g.Old {
			if slices.Contains(set, m.Current(c.Node)) {
				term = max(term, c.Term)
			}
		}
		for _, c := range g.Old {
			if n := m.Node(c.Node); !n.Up && c.Term > term {
				note(&k.better, c.Node)
			}
		}
	}
	return k
}

// count says of how many groups force would make this.
func (k *stuck) count(what state.Fate) (n int) {
	for _, f := range k.groups {
		if f.Fate == what {
			n++
		}
	}
	return n
}

// warning says plainly what may be lost.
func (k *stuck) warning(m *state.Map) string {
	var text []string
	add := func(format string, args ...any) { text = append(text, fmt.Sprintf(format, args...)) }
	if len(k.missing) > 0 {
		add("%d groups wait for %s. If these nodes can still be started, start them instead.", len(k.groups), addresses(m, k.missing))
	}
	if len(k.failed) > 0 {
		add("The only copies of some groups were on disks of %s that failed.", addresses(m, k.failed))
	}
	if len(k.better) > 0 {
		add("Start %s first: newer copies than those in service are there.", addresses(m, k.better))
	}
	if n := k.count(state.Fewer); n > 0 {
		add("%d groups will go on with fewer copies; nothing is lost in them as long as no more nodes fail.", n)
	}
	if n := k.count(state.Unflushed); n > 0 {
		add("%d groups will go on with the nodes that returned; writes that were not flushed may be lost.", n)
	}
	if n := k.count(state.Older); n > 0 {
		add("%d groups will go on with older copies: what was written since IS LOST FOR EVER in them.", n)
		add("So is what a disk inherited there from a snapshot that was deleted since.")
	}
	if n := k.count(state.Empty); n > 0 {
		add("No node in service is known to have a copy of %d groups. They will go on EMPTY, or with whatever is found: what was written to them IS LOST FOR EVER.", n)
	}
	if n := k.count(state.Untouched); n > 0 {
		add("%d groups will wait on: no node that could hold them is in service. `sheep node drain` gives them to others.", n)
	}
	if hit := k.hit(m); hit != "" {
		add("\n%s\n", hit)
	}
	return strings.Join(text, " ")
}

func addresses(m *state.Map, nodes []state.NodeID) string {
	slices.Sort(nodes)
	var names []string
	for _, id := range nodes {
		if n := m.Node(id); n != nil {
			names = append(names, n.Addr)
		}
	}
	return strings.Join(names, ", ")
}

const (
	hitNamesMax   = 20      // disks and snapshots that are listed
	hitObjectsMax = 1 << 20 // objects of one that are looked at: 4 TiB
)

// hit lists the disks and snapshots that lose something, a line each.
func (k *stuck) hit(m *state.Map) string {
	var lines []string
	more := 0
	for _, v := range m.VDIs {
		if v.State == state.Deleted {
			continue
		}
		loss := k.loss(m, v)
		if loss == "" {
			continue
		}
		if len(lines) == hitNamesMax {
			more++
			continue
		}
		lines = append(lines, fmt.Sprintf("  %s (%s): %s", v.Address(), units.Human(v.Size), loss))
	}
	if more > 0 {
		lines = append(lines, fmt.Sprintf("  and %d more", more))
	}
	if len(lines) == 0 {
		return ""
	}
	return "Disks that are hit, as far as they were written:\n" + strings.Join(lines, "\n")
}

// loss says how much of a disk or snapshot is older, since when, and how much is gone; "": nothing.
func (k *stuck) loss(m *state.Map, v *state.VDI) string {
	size := map[state.Fate]uint64{}
	var first, last time.Time // when the older copies left their sets
	for i := range min((v.Size+objectBytes-1)/objectBytes, hitObjectsMax) {
		f, ok := k.groups[m.GroupFor(v, uint32(i))]
		if !ok {
			continue
		}
		size[f.Fate] += min(objectBytes, v.Size-i*objectBytes)
		if f.Fate == state.Older {
			if first.IsZero() || f.left.Before(first) {
				first = f.left
			}
			if f.left.After(last) {
				last = f.left
			}
		}
	}
	var parts []string
	if n := size[state.Unflushed]; n > 0 {
		parts = append(parts, units.Human(n)+" without writes that were not flushed")
	}
	if n := size[state.Older]; n > 0 {
		const clock = "2006-01-02 15:04:05"
		when := first.Local().Format(clock)
		if to := last.Local().Format(clock); to != when {
			when += " to " + to
		}
		parts = append(parts, units.Human(n)+" as of "+when)
	}
	if n := size[state.Empty]; n > 0 {
		parts = append(parts, units.Human(n)+" gone, which read as zeros")
	}
	return strings.Join(parts, ", ")
}

func (s *shell) recoverForce(c *cli.Context) error {
	if err := arguments(c); err != nil {
		return err
	}
	var k stuck
	var warning, result string
	err := s.askFor(c, listTimeout, func(ctx context.Context, a *admin.Client) error {
		m, err := a.Map(ctx)
		if err != nil {
			return err
		}
		if !m.Formatted() {
			return fmt.Errorf("Failed to recover: %w", state.ErrUnformatted)
		}
		k = stuckGroups(m)
		warning, result = k.warning(m), k.result(m)
		return nil
	})
	if err != nil {
		return err
	}
	if len(k.terms) == 0 {
		s.printf("Nothing to recover: no group waits for a node that is not in service, or has lost its only copy\n")
		return nil
	}
	if err := s.confirm(c, warning); err != nil {
		return err
	}
	return s.ask(c, func(ctx context.Context, a *admin.Client) error {
		if _, err := propose(ctx, a, &state.Command{ID: rand.Text(), Time: time.Now(), Force: &state.Force{Groups: k.terms}}); err != nil {
			return fmt.Errorf("Failed to recover: %w", err)
		}
		s.printf("%s", result)
		return nil
	})
}

// result is what is said afterwards.
func (k *stuck) result(m *state.Map) string {
	text := fmt.Sprintf("%d groups go on: %d with fewer copies, %d with the nodes that returned, %d with older copies, %d empty.\n", len(k.groups)-k.count(state.Untouched),
		k.count(state.Fewer), k.count(state.Unflushed), k.count(state.Older), k.count(state.Empty))
	if hit := k.hit(m); hit != "" {
		text += hit + "\nCheck the file systems in their guests.\n"
	}
	if len(k.missing) > 0 {
		text += fmt.Sprintf("Remove nodes that never return, so that others take over their copies at once: %s.\n", removals(k.missing))
	}
	return text
}

func removals(nodes []state.NodeID) string {
	var list []string
	for _, id := range nodes {
		list = append(list, fmt.Sprintf("`sheep node rm %d`", id))
	}
	return strings.Join(list, ", ")
}
