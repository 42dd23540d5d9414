package main

import (
	"errors"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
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
