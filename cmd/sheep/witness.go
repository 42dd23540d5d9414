package main

import (
	"errors"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
)

// nodeWeight reads --vnodes and --witness.
func nodeWeight(c *cli.Context) (int, error) {
	switch vnodes := c.Int("vnodes"); {
	case vnodes < 0 || vnodes > 1<<16:
		return 0, usagef("Invalid --vnodes %d: use 0 to 65536", vnodes)
	case !c.Bool("witness"):
		return vnodes, nil
	case c.IsSet("vnodes") && vnodes != 0:
		return 0, usagef("sheep daemon: a witness stores no data: leave out --witness or --vnodes")
	}
	return 0, nil
}

func (s *shell) clusterFormatCommand() *command {
	return &command{Command: cli.Command{Name: "format", Usage: "create a cluster from the nodes that have found each other", Action: s.formatOrPropose, Flags: withAsk(
		copiesFlagOr("3"), compressFlag,
		&cli.IntFlag{Name: "min-copies", DefaultText: "1 for 1 or 2 copies, else 2", Usage: "writes wait while fewer than `N` copies are in sync"},
		&cli.IntFlag{Name: "pgs", DefaultText: "2048", Usage: "number of placement groups, a power of two; it cannot be changed later"},
		authorityFlag(), forceFlag)},
		Topic: "Setup", Values: values{"authority": cmdline.Dirs}, Examples: []string{"sheep cluster format --copies 3"}}
}

// formatOrPropose is clusterFormat, but proposes two copies for two nodes and a witness. It never
// chooses them by itself: a third node that stores data may only be late.
func (s *shell) formatOrPropose(c *cli.Context) error {
	refused := s.clusterFormat(c)
	if manage.ReasonOf(refused) != manage.TooFewNodes || c.IsSet("copies") {
		return refused
	}
	nodes, err := request(s, c, "", (*manage.Client).Nodes)
	all := len(nodes)
	if storing := len(slices.DeleteFunc(nodes, func(n manage.Node) bool { return n.VNodes == 0 })); err != nil || storing != 2 || all == storing {
		return refused
	}
	if !terminal(s.in) {
		return errors.New("Failed to format the cluster: two nodes and a witness can keep 2 copies, not 3: use --copies 2, or wait for a third node that stores data")
	}
	if err := s.confirm(c, "There are two nodes and a witness, so the cluster will keep 2 copies. It survives the loss of any one of the three."); err != nil {
		return err
	}
	if err := c.Set("copies", "2"); err != nil {
		return err
	}
	return s.clusterFormat(c)
}
