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
	"github.com/sheepdog-go/sheepdog/cluster/monitor"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
)

func (s *shell) nodeCommand() *command {
	return &command{Command: cli.Command{Name: "node", Usage: "manage nodes and their drives"}, Topic: "Running a cluster", Below: []*command{
		{Command: cli.Command{Name: "list", Usage: "list the nodes of the cluster", Flags: withAsk(), Action: s.nodeList},
			Examples: []string{"sheep node list"}},
		{Command: cli.Command{Name: "info", Usage: "show the nodes' space and scrub results; with --json, all that they report", Flags: withAsk(), Action: s.nodeInfo},
			Args: []argument{optional(nodeArg)}, Examples: []string{"sheep node info"}},
		{Command: cli.Command{Name: "recovery", Usage: "show the progress of automatic rebuilds (after a permanent loss: cluster recover)", Action: s.nodeRecovery,
			Flags: withAsk(
				&cli.BoolFlag{Name: "wait", Usage: "first wait until all groups have all their copies and shards in place"})},
			Examples: []string{"sheep node recovery"}},
		s.nodeDrainCommand(), s.nodeRemoveCommand(), s.okToStopCommand(), s.maintenanceCommand(), s.nodeDiskCommand(), s.nodeProfileCommand(),
	}}
}

func hostPort(n *manage.Node) string { return fmt.Sprintf("%s:%d", n.Host, n.Port) }

// nodeColumn has the word by which commands take a node: its name, or its number if it has no name
// of its own. Only `node list` shows both, because node3 may well have the number 1.
var nodeColumn = output.Column{Title: "Node"}

// nameColumn is empty for nodes that have not told their names.
var nameColumn = output.Column{Title: "Name", Optional: true}

func zoneOf(n *manage.Node) string { return cmp.Or(n.Zone, "-") }

// stateWords is a node's state for people. all are the nodes that it may have to name.
func stateWords(n *manage.Node, all ...manage.Node) string {
	text := serviceWords(n, all)
	if n.Cause != nil {
		text = "unusable (" + n.Cause.Kind + ")"
	}
	if n.Maintenance != nil {
		text += ", in maintenance"
	}
	return text
}

func serviceWords(n *manage.Node, all []manage.Node) string {
	name := func(id state.NodeID) string {
		if i := slices.IndexFunc(all, func(n manage.Node) bool { return n.ID == id }); i >= 0 {
			return all[i].Ref()
		}
		return fmt.Sprint(id)
	}
	text := n.State
	if n.Removal != nil {
		if outlook := (manage.Drain{Removal: *n.Removal, Blocked: n.Blocked}).Outlook(name); outlook != "" {
			text += " (" + outlook + ")"
		} else {
			text = "empty, can be removed"
		}
	}
	switch silent := n.Self == nil; {
	case n.State == "waiting":
		return "waiting for its cluster"
	case silent && n.State == "out":
		return "down (given up)"
	case silent && n.State == "draining":
		return "down, " + text
	}
	return text
}

func (s *shell) nodeList(c *cli.Context) error {
	nodes, err := request(s, c, "", (*manage.Client).Nodes)
	if err != nil {
		return err
	}
	t := output.NewTable(nameColumn, output.Column{Title: "Host:Port", Width: 21},
		output.Column{Title: "Peer addresses", Optional: true},
		output.Column{Title: "V-Nodes", Right: true}, output.Column{Title: "Zone", Width: 8}, output.Right("Id", 2), output.Column{Title: "State"},
		output.Column{Title: "Down since", Optional: true})
	for i := range nodes {
		n := &nodes[i]
		t.Record(n.ID, hostPort(n), n.VNodes, zoneOf(n), n.State)
		id := fmt.Sprint(n.ID)
		if n.State == "waiting" { // only the cluster map has its number
			id = "-"
		}
		t.Row(n.Name, hostPort(n), strings.Join(n.PeerAddresses(), ","), fmt.Sprint(n.VNodes), zoneOf(n), id, stateWords(n, nodes...), timeOr(n.DownSince, ""))
	}
	return t.Print(s.out, style(c), nodes)
}

func (s *shell) nodeInfo(c *cli.Context) error {
	chosen := func(m *manage.Client, ctx context.Context) ([]manage.Node, error) {
		nodes, err := m.Nodes(ctx)
		if err != nil || c.NArg() == 0 {
			return nodes, err
		}
		id, err := m.FindNode(ctx, c.Args().First())
		return slices.DeleteFunc(nodes, func(n manage.Node) bool { return n.ID != id }), err
	}
	return show(s, c, "", chosen, func(nodes []manage.Node) error {
		if style(c) == output.Raw {
			s.spaceLines(nodes)
			return nil
		}
		if err := s.spaceTable(nodes); err != nil {
			return err
		}
		return s.scrubInfo(nodes)
	})
}

// scrubInfo says what the slow check of everything on the disks found.
func (s *shell) scrubInfo(nodes []manage.Node) error {
	s.printf("\nScrub (counted since each node's start):\n")
	t := output.NewTable(nodeColumn, output.Column{Title: "Last full pass", Width: 16}, output.Right("Passes", 6), output.Right("Blocks read", 11), output.Right("Bad", 5),
		output.Right("Repaired", 8), output.Right("Not repairable", 14), output.Right("Replicas differ", 15))
	for i := range nodes {
		n := &nodes[i]
		if n.Self == nil {
			continue
		}
		var last time.Time
		var rounds, blocks, bad int64
		for k, d := range n.Self.Disks { // a pass is full when every disk had one
			rounds, blocks, bad = rounds+d.Scrub.Rounds, blocks+d.Scrub.Blocks, bad+d.Scrub.Bad
			if k == 0 || d.Scrub.LastEnd.Before(last) {
				last = d.Scrub.LastEnd
			}
		}
		passes := fmt.Sprint(rounds)
		if rounds == 0 { // the last pass may be older than the process
			passes = "-"
		}
		t.Row(n.Ref(), timeOr(last, "-"), passes, fmt.Sprint(blocks), fmt.Sprint(bad), fmt.Sprint(n.Self.Rot.Repaired), fmt.Sprint(n.Self.Rot.Unrepairable),
			fmt.Sprint(n.Self.Rot.Differ))
	}
	return t.Write(s.out)
}

func percent(part, whole uint64) string {
	if whole == 0 {
		return "0%"
	}
	return fmt.Sprintf("%.0f%%", 100*float64(part)/float64(whole))
}

func (s *shell) nodeRecovery(c *cli.Context) error {
	if c.Bool("wait") {
		if err := perform(s, c, "Failed to wait for the recovery", (*manage.Client).AwaitRecovery, struct{}{}); err != nil {
			return err
		}
	}
	rows, err := request(s, c, "", (*manage.Client).Recovery)
	if err != nil {
		return err
	}
	s.inform(c, "Nodes In Recovery:\n")
	t := output.NewTable(nodeColumn, output.Column{Title: "Host:Port", Width: 21, Gap: 3},
		output.Column{Title: "V-Nodes", Right: true}, output.Column{Title: "Zone", Width: 8}, output.Column{Title: "Groups left", Right: true},
		output.Column{Title: "Progress", Right: true}, output.Column{Title: "Time left", Right: true})
	for _, r := range rows {
		left := "-"
		if r.Progress.Seconds >= 0 {
			left = (time.Duration(r.Progress.Seconds) * time.Second).String()
		}
		t.Record(r.Node.ID, hostPort(&r.Node), r.Node.VNodes, zoneOf(&r.Node), r.Progress.Total-r.Progress.Left, r.Progress.Total, r.Progress.Seconds)
		t.Row(r.Node.Ref(), hostPort(&r.Node), fmt.Sprint(r.Node.VNodes), zoneOf(&r.Node), fmt.Sprint(r.Progress.Left),
			fmt.Sprintf("%.1f%%", r.Progress.Percent()), left)
	}
	return t.Print(s.out, style(c), rows)
}

// nodeNames is empty if the caller may not know them.
func (s *shell) nodeNames(c *cli.Context) manage.Labels {
	m := s.mapForHints(c)
	if m == nil {
		return nil
	}
	return manage.LabelsOf(monitor.NodesOf(m))
}
