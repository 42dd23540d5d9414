package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
)

// rescueTimeout bounds each step of a rescue. In the longest, the survivors restart twice.
const rescueTimeout = 5 * time.Minute

const rescueHelp = "Run it on a surviving node when a majority of the voters is permanently lost. If they can be started or reached again, " +
	"do that instead: the rescued cluster lacks the writes that only they have. All nodes that answer " +
	"continue as a cluster of their own; their daemons restart by themselves. The command first shows the survivors, the lost nodes " +
	"and what is left of each VDI. It deletes no data. If it is interrupted, run it again."

func (s *shell) rescueCommand() *command {
	return &command{Command: cli.Command{Name: "rescue", Usage: "continue from the surviving nodes after the quorum is lost", Description: rescueHelp, Action: s.clusterRescue,
		Flags: withAsk(forceFlag,
			&cli.BoolFlag{Name: "dry-run", Usage: "show what would happen, and change nothing"},
			&cli.BoolFlag{Name: "join", Usage: "add this node, which the rescue had given up, to the rescued cluster; discards writes that only it has"},
			&cli.BoolFlag{Name: "cancel", Usage: "cancel an unfinished rescue, or one whose nodes are all stopped"},
			&cli.BoolFlag{Name: "undo", Usage: "return this node, which was rescued by mistake, to the old cluster; discards its writes since"})},
		Topic:    "After a permanent loss",
		Examples: []string{"sheep cluster rescue --dry-run", "sheep cluster rescue", "sheep cluster rescue --join", "sheep cluster rescue --undo --dry-run"}}
}

func (s *shell) clusterRescue(c *cli.Context) error {
	step := s.rescue
	switch {
	case c.Bool("cancel") && (c.Bool("join") || c.Bool("dry-run")):
		return usagef("sheep cluster rescue: --cancel cannot be combined with --join or --dry-run")
	case c.Bool("undo") && (c.Bool("join") || c.Bool("cancel")):
		return usagef("sheep cluster rescue: --undo cannot be combined with --join or --cancel")
	case c.Bool("undo"):
		if err := oneNode(c); err != nil {
			return err
		}
		step = s.rescueUndo
	case c.Bool("cancel"):
		step = s.rescueCancel
	case c.Bool("join"):
		if err := oneNode(c); err != nil {
			return err
		}
		step = s.rescueJoin
	}
	return s.direct(c, "", func(a *manage.Client) error { return step(c, a) })
}

// within runs one step under its own deadline: the time at the prompt does not count.
func within[T any](c *cli.Context, step func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(c.Context, rescueTimeout)
	defer cancel()
	return step(ctx)
}

// rescueResult is what --json prints.
type rescueResult struct {
	rescue.Preview
	Rescued bool `json:"rescued"`
}

func (s *shell) rescue(c *cli.Context, a *manage.Client) error {
	rescued := false
	p, err := within(c, func(ctx context.Context) (p rescue.Preview, err error) {
		if c.Bool("dry-run") {
			return a.RescuePreview(ctx)
		}
		p, rescued, err = a.Observed(manage.Observer{Warn: func(n manage.Notice) { fmt.Fprintln(s.err, n.Text) }}).SettledRescuePreview(ctx)
		return p, err
	})
	switch {
	case err != nil:
		return fmt.Errorf("Failed to rescue the cluster: %w", err)
	case rescued && style(c) == output.JSON:
		return output.Value(s.out, rescueResult{Rescued: true})
	case rescued:
		s.inform(c, "The cluster is rescued. `sheep status` shows the next step.\n")
		return nil
	}
	switch style(c) {
	case output.Raw:
		s.rescueRaw(&p)
	case output.Text:
		s.rescuePreview(&p)
	}
	if !c.Bool("dry-run") {
		s.out.Flush()
		if err = s.confirm(c, rescueWarning(&p)); err == nil {
			err = s.awaitRescue(c, a, p.Cluster, "rescue the cluster", func(ctx context.Context) error { return a.Rescue(ctx, p) })
		}
	}
	done := err == nil && !c.Bool("dry-run")
	if style(c) == output.JSON {
		if err := output.Value(s.out, rescueResult{p, done}); err != nil {
			return err
		}
	}
	if done && style(c) == output.Text {
		s.rescueNextSteps(&p)
	}
	return err
}

// awaitRescue calls begin, and waits until the node serves in a cluster that has replaced from.
func (s *shell) awaitRescue(c *cli.Context, a *manage.Client, from, what string, begin func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(c.Context, rescueTimeout)
	defer cancel()
	if err := begin(ctx); err != nil {
		return fmt.Errorf("Failed to %s: %w", what, err)
	}
	s.inform(c, "\nWaiting for %s to restart in the rescued cluster...\n", a.Addr())
	s.out.Flush()
	err := a.AwaitRescue(ctx, from)
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("%w; the nodes keep trying, see `sheep status`", err)
	}
	return wrapFailure("Failed to "+what, err)
}

func (s *shell) rescueJoin(c *cli.Context, a *manage.Client) error {
	n, err := within(c, a.Node)
	if err != nil {
		return err
	}
	var by *rescue.Successor
	if n.Self != nil && n.Self.Rescue != nil {
		if by = n.Self.Rescue.Successor; n.Self.Rescue.Split != nil {
			by = n.Self.Rescue.Split.Successor
		}
	}
	if by == nil {
		if n.Self != nil && n.Self.Rescue != nil && n.Self.Rescue.Count > 0 && n.Self.Lease {
			return &coded{exitExists, fmt.Sprintf("Node %s is in service in a rescued cluster already", a.Addr())}
		}
		return &coded{exitFailed, fmt.Sprintf("Failed to join: node %s has not met a rescued node of its cluster. Check the network, "+
			"or name a rescued node in its daemon's --join", a.Addr())}
	}
	what := fmt.Sprintf("The cluster was rescued without node %s at %s. The node's data fits the rescued cluster, and will be resynced.",
		a.Addr(), by.Time.Local().Format(time.DateTime))
	if by.Diverged {
		what = fmt.Sprintf("The cluster was rescued without node %s at %s, and the node has seen changes that the rescued cluster lacks. "+
			"To keep them, continue with the old cluster (see `sheep status`), or stop the node and save them with `sheep disk export`. "+
			"If it joins, its copies will be overwritten: what was written only there IS LOST.",
			a.Addr(), by.Time.Local().Format(time.DateTime))
	}
	if n.Self.Lease {
		what += " The node is serving in the old cluster, which stops when a majority has left it."
	}
	if style(c) == output.Text && (c.Bool("dry-run") || c.Bool("force")) {
		s.printf("%s\n", what)
	}
	if !c.Bool("dry-run") {
		if err = s.confirm(c, what); err == nil {
			err = s.awaitRescue(c, a, n.Self.Rescue.History, "join the rescued cluster", a.RescueJoin)
		}
	}
	done := err == nil && !c.Bool("dry-run")
	switch {
	case style(c) == output.JSON && err == nil:
		return output.Value(s.out, struct {
			*rescue.Successor
			Joined bool `json:"joined"`
		}{by, done})
	case style(c) == output.Text && done:
		s.printf("The node is in service again. `sheep node recovery` shows the progress of its resync.\n")
	}
	return err
}

func (s *shell) rescueCancel(c *cli.Context, a *manage.Client) error {
	err := s.confirm(c, "The nodes that wait for a rescue, or are superseded by one, will return to the old cluster. "+
		"Nothing is deleted, but the old cluster lacks what was written on rescued nodes. "+
		"Such a node runs apart if it is started, until `sheep cluster rescue --undo` returns it.")
	if err != nil {
		return err
	}
	r, err := within(c, a.RescueCancel)
	switch {
	case err != nil:
		return fmt.Errorf("Failed to cancel the rescue: %w", err)
	case style(c) == output.JSON:
		return output.Value(s.out, r)
	case style(c) == output.Raw:
		for _, addr := range r.Nodes {
			s.printf("%s\n", addr)
		}
	case len(r.Nodes) == 0:
		s.printf("Nothing to cancel: no node that answers waits for a rescue\n")
	default:
		s.printf("Back in the old cluster: %s\n", strings.Join(r.Nodes, ", "))
	}
	return nil
}

func (s *shell) rescueUndo(c *cli.Context, a *manage.Client) error {
	u, err := within(c, a.RescueUndoPreview)
	if err != nil {
		return fmt.Errorf("Failed to undo the rescue: %w", err)
	}
	what := undoWarning(a.Addr(), &u)
	if style(c) == output.Text && (c.Bool("dry-run") || c.Bool("force")) {
		s.printf("%s\n", what)
	}
	if !c.Bool("dry-run") {
		if err := s.confirm(c, what); err != nil {
			return err
		}
		s.inform(c, "\nWaiting for %s to restart in the old cluster...\n", a.Addr())
		s.out.Flush()
		if u, err = within(c, a.RescueUndo); err != nil {
			return fmt.Errorf("Failed to undo the rescue: %w", err)
		}
		s.inform(c, "The node is in service again. `sheep node recovery` shows the progress of its resync.\n"+
			"Restart every sheep-nbd that has used the rescued cluster.\n")
	}
	switch style(c) {
	case output.JSON:
		return output.Value(s.out, struct {
			rescue.Undo
			Undone bool `json:"undone"`
		}{u, !c.Bool("dry-run")})
	case output.Raw:
		for _, name := range u.VDIs {
			output.Fields(s.out, "vdi", name)
		}
	}
	return nil
}
