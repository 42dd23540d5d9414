package main

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
)

func (s *shell) nodeDrainCommand() *command {
	return &command{Command: cli.Command{Name: "drain", Usage: "move a node's data to other nodes; it keeps serving meanwhile", Action: s.nodeDrain, Flags: withAsk(
		&cli.BoolFlag{Name: "undo", Usage: "cancel the drain"},
		&cli.BoolFlag{Name: "wait", Usage: "wait until the node can be removed, also without a terminal"})},
		Args: []argument{nodeArg}, Examples: []string{"sheep node drain store3", "sheep node drain store3 --undo"}}
}

func (s *shell) nodeDrain(c *cli.Context) error {
	r := manage.NodeRequest{Node: c.Args().First()}
	switch err := nodeArguments(c, r.Node); {
	case err != nil:
		return err
	case c.Bool("undo") && c.Bool("wait"):
		return usagef("%s: --undo cannot be combined with --wait", c.Command.HelpName)
	case c.Bool("undo"):
		return perform(s, c, fmt.Sprintf("Failed to cancel the drain of node %s", r.Node), (*manage.Client).CancelDrain, r)
	}
	if number, err := strconv.ParseUint(r.Node, 10, 16); err == nil {
		if err := s.doubt(c, lookalike(s.mapForHints(c), state.NodeID(number))); err != nil {
			return err
		}
	}
	d, err := call(s, c, fmt.Sprintf("Failed to drain node %s", r.Node), (*manage.Client).DrainNode, r)
	if err != nil {
		return err
	}
	s.inform(c, "Node %s is being drained; it keeps serving meanwhile.%s\n", r.Node, d.CostNote())
	if note := d.ZoneNote(); note != "" {
		s.inform(c, "%s\n", note)
	}
	if !c.Bool("wait") && !(style(c) == output.Text && terminal(s.err) && terminal(s.stdout)) {
		s.inform(c, "`sheep node list` shows the progress, and when the node can be removed.\n")
		return nil
	}
	s.inform(c, "If you interrupt this command, the drain continues; `sheep node list` shows its progress.\n")
	s.out.Flush()
	if d, err = call(s, c, "Failed to watch the drain", (*manage.Client).AwaitDrain, r); err == nil && d.Blocked != "" {
		return fmt.Errorf("Node %s cannot be removed yet: %s; %s", r.Node, d.Blocked, health.SeeStatus)
	} else if err == nil {
		s.inform(c, "%s%s\n", health.Removable(r.Node), d.CostNote())
	} else if c.Context.Err() != nil && !c.Bool("wait") {
		return nil
	}
	return err
}

// lookalike returns a warning if a node's number ends the name of another node, but not its own.
// m may be nil.
func lookalike(m *state.Map, id state.NodeID) string {
	endsInID := func(n *state.Node) bool {
		number, err := strconv.Atoi(n.Name[len(strings.TrimRight(n.Name, "0123456789")):])
		return err == nil && number == int(id)
	}
	if m == nil || m.Node(id) == nil || endsInID(m.Node(id)) {
		return ""
	}
	for _, n := range m.Nodes {
		if !n.Removed && endsInID(n) {
			return fmt.Sprintf("%d is the number of %s, not of %s.", id, m.NodeTitle(id), n.Name)
		}
	}
	return ""
}

// inform prints a message for people, unless the output is for scripts.
func (s *shell) inform(c *cli.Context, format string, v ...any) {
	if style(c) == output.Text {
		s.printf(format, v...)
	}
}

func (s *shell) nodeRemoveCommand() *command {
	return &command{Command: cli.Command{Name: "rm", Usage: "remove a node permanently; it cannot rejoin with its data", Flags: withAsk(forceFlag), Action: s.nodeRemove},
		Args: []argument{nodeArg}, Examples: []string{"sheep node rm store3"}}
}

func (s *shell) nodeRemove(c *cli.Context) error {
	r := manage.NodeRequest{Node: c.Args().First()}
	if err := nodeArguments(c, r.Node); err != nil {
		return err
	}
	return perform(s, c, fmt.Sprintf("Failed to remove node %s", r.Node), (*manage.Client).RemoveNode, r)
}
