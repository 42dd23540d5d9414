package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/cli/output"
)

// nodeOut has the cluster drain or remove a node, or take it back.
func nodeOut(ctx context.Context, a *admin.Client, what string, out state.NodeOut) error {
	if _, err := propose(ctx, a, &state.Command{ID: rand.Text(), Time: time.Now(), NodeOut: &out}); err != nil {
		return fmt.Errorf("Failed to %s node %d: %w", what, out.Node, err)
	}
	return nil
}

// groupsOnly fetches the map without VDIs, of which there may be a million.
func groupsOnly(ctx context.Context, a *admin.Client) (*state.Map, error) { return a.Family(ctx, "") }

func (s *shell) nodeDrain(c *cli.Context) error {
	id, err := nodeArgument(c)
	if err != nil {
		return err
	}
	undo := c.Bool("undo")
	return s.ask(c, func(ctx context.Context, a *admin.Client) error {
		var was *state.Map
		if !undo {
			was, _ = groupsOnly(ctx, a) // only to say what changes
		}
		if err := nodeOut(ctx, a, "drain", state.NodeOut{Node: id, Drain: !undo, Out: !undo}); err != nil || undo || style(c) != output.Text {
			return err
		}
		m, err := groupsOnly(ctx, a)
		if err != nil || m.Node(id) == nil {
			return nil // it is being drained, which is what was asked for
		}
		r := m.Removal(id)
		s.printf("Node %d is being drained; it serves meanwhile.%s\n", id, sentence(costs(&r)))
		if n := crowded(m) - crowded(was); was != nil && n > 0 {
			s.printf("%d groups will have several copies in one zone.\n", n)
		}
		if terminal(s.err) && terminal(s.stdout) {
			s.printf("You may interrupt this command: the drain goes on, and `sheep node list` shows how far it is.\n")
			s.out.Flush()
			return s.followDrain(c, a, id)
		}
		s.printf("`sheep node list` shows how far that is, and when it can be removed.\n")
		return nil
	})
}

// followDrain shows progress until the node can be removed.
func (s *shell) followDrain(c *cli.Context, a *admin.Client, id state.NodeID) error {
	p := s.newProgress("Groups given to others", false)
	defer p.end()
	most, said := 0, ""
	for {
		ctx, cancel := context.WithTimeout(c.Context, askTimeout)
		nodes, err := a.Nodes(ctx)
		cancel()
		if err != nil {
			return fmt.Errorf("the drain goes on, but it can't be followed: %w", err)
		}
		var r *state.Removal
		for i := range nodes {
			if nodes[i].ID == id {
				r = nodes[i].Removal
			}
		}
		if r == nil {
			return errors.New("the node is not being drained any more")
		}
		most = max(most, r.Busy)
		p.set(int64(most-r.Busy), int64(most))
		if why := waitsFor(r); r.Busy > 0 && why != said {
			said = why
			fmt.Fprintf(s.err, "%d groups left%s\n", r.Busy, why)
		}
		if r.Busy == 0 {
			s.printf("Node %d can be removed: `sheep node rm %d`.%s\n", id, id, sentence(costs(r)))
			return nil
		}
		select {
		case <-time.After(time.Second):
		case <-c.Context.Done():
			return nil
		}
	}
}

// drainedSoFar is what `node list` adds to a node's state.
func drainedSoFar(n *admin.Node) string {
	switch r := n.Removal; {
	case r == nil:
		return ""
	case r.Busy > 0:
		return fmt.Sprintf(" (%d groups left%s)", r.Busy, waitsFor(r))
	default:
		if cost := costs(r); cost != "" {
			return " (can be removed: " + cost + ")"
		}
		return " (can be removed)"
	}
}

// waitsFor says who holds a drain up.
func waitsFor(r *state.Removal) string {
	if len(r.Down) == 0 {
		return ""
	}
	var ids []string
	for _, id := range r.Down {
		ids = append(ids, fmt.Sprint(id))
	}
	return "; down: node " + strings.Join(ids, ", ")
}

// costs says what is missing without a node that is being drained; "": nothing.
func costs(r *state.Removal) string {
	var parts []string
	if r.Stalled > 0 {
		parts = append(parts, fmt.Sprintf("writes to %d groups would wait, fewer than min-copies would be left", r.Stalled))
	}
	for _, l := range r.Fewer {
		copies := "copies"
		if l.Copies == 1 {
			copies = "copy"
		}
		parts = append(parts, fmt.Sprintf("%d groups will have %d %s", l.Groups, l.Copies, copies))
	}
	return strings.Join(parts, ", ")
}

// sentence has a cost follow another sentence.
func sentence(cost string) string {
	if cost == "" {
		return ""
	}
	return " No other node can take all its copies, so they stay until it is removed; then " + cost + "."
}

// crowded counts the groups two of whose copies shall be in one zone.
func crowded(m *state.Map) (n int) {
	if m == nil {
		return 0
	}
	for _, g := range m.Groups {
		seen := map[string]bool{}
		for _, id := range g.Target {
			zone := m.Node(id).Zone
			if zone != "" && seen[zone] {
				n++
				break
			}
			seen[zone] = true
		}
	}
	return n
}

func (s *shell) nodeRemove(c *cli.Context) error {
	id, err := nodeArgument(c)
	if err != nil {
		return err
	}
	warning := fmt.Sprintf("Node %d will be removed for good; what only it holds is lost (drain it first to lose nothing).", id)
	if !c.Bool("force") {
		s.ask(c, func(ctx context.Context, a *admin.Client) error {
			// if this fails, so does what follows
			m, err := groupsOnly(ctx, a)
			if err == nil && m.Node(id) != nil && m.Node(id).Draining {
				r := m.Removal(id)
				warning = fmt.Sprintf("Node %d will be removed for good.", id)
				if cost := costs(&r); cost != "" {
					warning += " Without it " + cost + "."
				}
			}
			if err == nil && m.Trust != nil {
				warning += " A sheep-nbd that runs on its machine without a token loses its disk: see `sheep vdi lock list`."
			}
			return nil
		})
	}
	if err := s.confirm(c, warning); err != nil {
		return err
	}
	return s.ask(c, func(ctx context.Context, a *admin.Client) error {
		return nodeOut(ctx, a, "remove", state.NodeOut{Node: id, Remove: true})
	})
}
