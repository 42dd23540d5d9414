package main

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
)

func (s *shell) okToStopCommand() *command {
	return &command{Command: cli.Command{Name: "ok-to-stop", Usage: "check whether nodes can stop without making guests wait; exits with 1 if not", Flags: withAsk(),
		Action: s.okToStop},
		Args: []argument{repeated(nodeArg)}, Examples: []string{"sheep node ok-to-stop node2", "sheep node ok-to-stop node2 node3 --json"}}
}

func (s *shell) maintenanceCommand() *command {
	return &command{Command: cli.Command{Name: "maintenance", Usage: "prepare a node for a stop: move its roles away and postpone its rebuild", Action: s.maintenance,
		Flags: withAsk(
			&cli.DurationFlag{Name: "for", Value: manage.DefaultMaintenance, Usage: "end the maintenance after this `TIME`, at most 168h"},
			&cli.BoolFlag{Name: "restart", Usage: "also end it when the node has restarted, and accept a pause that the cluster is too small to avoid"},
			&cli.DurationFlag{Name: "wait", DefaultText: "do not wait", Usage: "wait up to this `TIME` until the cluster can spare the node"},
			&cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "continue although guests will have to wait"})},
		Args:     []argument{nodeArg, {Name: "SWITCH", Help: "on or off", Complete: cmdline.OneOf("on", "off")}},
		Examples: []string{"sheep node maintenance node2 on --for 2h", "sheep node maintenance node2 off", "sheep node maintenance self on --restart --wait 30m"}}
}

func (s *shell) clusterWaitCommand() *command {
	return &command{Command: cli.Command{Name: "wait", Usage: "wait until the cluster is healthy, or until it serves", Action: s.clusterWait, Flags: withAsk(
		&cli.BoolFlag{Name: "healthy", Usage: "until all nodes serve, none is in maintenance, and all copies are in sync"},
		&cli.BoolFlag{Name: "available", Usage: "until all VDIs can be read and written"},
		&cli.DurationFlag{Name: "timeout", DefaultText: "never", Usage: "exit with 1 after this `TIME`"})},
		Topic: "Health", Examples: []string{"sheep cluster wait --healthy", "sheep cluster wait --available --timeout 5m"}}
}

// nodeArguments checks arguments that name nodes. "self" must not depend on which node answers.
func nodeArguments(c *cli.Context, args ...string) error {
	if slices.Contains(args, "") {
		return usagef("%s: a node's name is empty", c.Command.HelpName)
	}
	if slices.Contains(args, state.SelfName) {
		return oneNode(c)
	}
	return nil
}

// secondsOf returns a duration flag in whole seconds, rounded up.
func secondsOf(c *cli.Context, flag string, least time.Duration) (int, error) {
	d := c.Duration(flag)
	if c.IsSet(flag) && (d < least || d > state.MaintenanceMax) {
		return 0, usagef("Invalid --%s %v: use %v to 168h", flag, d, least)
	}
	return int(math.Ceil(d.Seconds())), nil
}

func (s *shell) okToStop(c *cli.Context) error {
	nodes := strings.Join(c.Args().Slice(), ",")
	if err := nodeArguments(c, strings.Split(nodes, ",")...); err != nil {
		return err
	}
	check, err := call(s, c, "Failed to check the nodes", (*manage.Client).OKToStop, manage.StopRequest{Nodes: nodes})
	if err != nil {
		return err
	}
	s.inform(c, "%s\n", check.Verdict())
	if err := s.printStopCheck(c, check); err != nil || check.OK {
		return err
	}
	return &coded{exitFailed, ""}
}

func (s *shell) printStopCheck(c *cli.Context, check manage.StopCheck) error {
	switch style(c) {
	case output.JSON:
		return output.Value(s.out, check)
	case output.Raw:
		for _, reason := range check.Reasons {
			s.printf("reason %s\n", reason)
		}
		for _, g := range check.Guests {
			output.Fields(s.out, "guest", g.VDI, g.Node, g.Served, g.Client)
		}
		return nil
	}
	for _, reason := range check.Reasons {
		s.printf("  - %s\n", reason)
	}
	if note := check.MeanwhileNote(); note != "" {
		s.printf("%s\n", note)
	}
	if len(check.Guests) == 0 {
		return nil
	}
	s.printf("These guests depend on the node or its machine:\n")
	t := output.NewTable(output.Column{Title: "VDI"}, output.Column{Title: "Node"}, output.Column{Title: "Served by"}, output.Column{Title: "Interrupted by"})
	for _, g := range check.Guests {
		servedBy, interruptedBy := g.Dependence()
		t.Row(g.VDI, g.Node, servedBy, interruptedBy)
	}
	return t.Write(s.out)
}

func (s *shell) maintenance(c *cli.Context) error {
	node := c.Args().First()
	if err := nodeArguments(c, node); err != nil {
		return err
	}
	switch word := c.Args().Get(1); {
	case word == "off" && slices.ContainsFunc([]string{"for", "restart", "wait"}, c.IsSet):
		return usagef("%s: --for, --restart and --wait apply only to on", c.Command.HelpName)
	case word == "off":
		return perform(s, c, fmt.Sprintf("Failed to end the maintenance of node %s", node), (*manage.Client).EndMaintenance, manage.NodeRequest{Node: node})
	case word != "on":
		return usagef("%s: use on or off, not %.20q", c.Command.HelpName, word)
	}
	r := manage.MaintenanceRequest{Node: node, Restart: c.Bool("restart"), Force: c.Bool("force")}
	var err error
	if r.Seconds, err = secondsOf(c, "for", time.Second); err != nil {
		return err
	}
	if r.Wait, err = secondsOf(c, "wait", 0); err != nil {
		return err
	}
	check, err := call(s, c, fmt.Sprintf("Failed to start the maintenance of node %s", node), (*manage.Client).StartMaintenance, r)
	if err != nil {
		return err
	}
	if check.OK {
		s.inform(c, "Node %s is in maintenance, and can be stopped.\n", check.Nodes[0])
	} else {
		s.inform(c, "Node %s is in maintenance, but guests will wait while it is stopped:\n", check.Nodes[0])
	}
	return s.printStopCheck(c, check)
}

func (s *shell) clusterWait(c *cli.Context) error {
	if c.Bool("healthy") == c.Bool("available") {
		return usagef("%s: use either --healthy or --available", c.Command.HelpName)
	}
	r := manage.WaitRequest{Available: c.Bool("available")}
	var err error
	if r.Seconds, err = secondsOf(c, "timeout", time.Second); err != nil {
		return err
	}
	st, err := s.awaitStatus(c, r)
	switch {
	case errors.Is(err, manage.ErrNoAnswer):
		return &coded{exitFailed, "The cluster is not ready " + err.Error()}
	case err == nil && style(c) == output.JSON:
		return output.Value(s.out, st)
	}
	return err
}
