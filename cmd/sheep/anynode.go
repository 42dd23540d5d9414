package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/nodes"
)

// anyNode asks whichever of several nodes serves at the moment. It has only Status and Nodes.
type anyNode struct {
	manage.Reports
	addrs []string
}

func askAny[T any](ctx context.Context, a anyNode, op func(*manage.Client, context.Context) (T, error)) (out T, err error) {
	addr, err := nodes.Choose(ctx, a.addrs)
	if err != nil {
		return out, err
	}
	client := nodes.Admin(addr)
	defer client.Close()
	return op(client, ctx)
}

func (a anyNode) Status(ctx context.Context) (manage.Status, error) {
	return askAny(ctx, a, (*manage.Client).Status)
}

func (a anyNode) Nodes(ctx context.Context) ([]manage.Node, error) {
	return askAny(ctx, a, (*manage.Client).Nodes)
}

// awaitStatus does not stay with one node, as other commands do: that one may be the next to stop.
func (s *shell) awaitStatus(c *cli.Context, r manage.WaitRequest) (manage.Status, error) {
	addrs, err := candidates(c)
	if err != nil {
		return manage.Status{}, err
	}
	m := manage.Manager{Reports: anyNode{addrs: append(addrs, otherNodes(c, addrs[0])...)}}
	m.Observer.Warn = func(n manage.Notice) { fmt.Fprintln(s.err, n.Text) }
	return m.AwaitStatus(c.Context, r)
}

// ownNodeCommands are about the node that they contact, so no other may stand in for it. Commands
// that call oneNode need no entry.
var ownNodeCommands = []string{"cluster format", "cluster join", "cluster rescue", "node profile", "node md"}

// otherNodes are the nodes that may stand in for this machine's. There are none if the user has
// named a node.
func otherNodes(c *cli.Context, own string) []string {
	config := nodes.Configured()
	if !mayStandIn(c, config) {
		return nil
	}
	addrs := config.Others()
	if m, _, err := nodedir.ReadSavedMap(config.Dir, nil); err == nil { // an open cluster has no keys
		for _, n := range m.Nodes {
			if !n.Removed {
				addrs = append(addrs, n.Addr)
			}
		}
	}
	slices.Sort(addrs)
	return slices.DeleteFunc(slices.Compact(addrs), func(addr string) bool { return addr == own })
}

func mayStandIn(c *cli.Context, config nodes.Config) bool {
	return config.Dir != "" && c.String("address") == "" && !c.IsSet("port") &&
		!slices.ContainsFunc(ownNodeCommands, func(name string) bool { return strings.Contains(c.Command.HelpName, " "+name) })
}

// chooseNode asks the name server. Tests with simulated hosts replace it.
var chooseNode = nodes.Choose

// chooseOf returns addr, or one node's address if addr is a name of several. The command then stays
// with that one.
func chooseOf(c *cli.Context, addr string) (string, error) {
	chosen, err := chooseNode(c.Context, []string{addr})
	if err == nil && chosen != addr {
		err = c.Set("address", chosen)
	}
	return chosen, err
}

// standIn returns own, or another node of the cluster if this machine's is down. The command then
// stays with that one.
func standIn(c *cli.Context, own string) (string, error) {
	if !mayStandIn(c, nodes.Configured()) || !nodes.Down(c.Context, own) {
		return chooseOf(c, own)
	}
	other, err := nodes.Choose(c.Context, append(otherNodes(c, own), own))
	if err != nil && strings.Contains(err.Error(), trust.ErrRemoved.Error()) { // the API sends only its text
		return "", systemf("This machine's node was removed from its cluster, so root has no access here: use a token and -a, or run the command on a node")
	}
	if err != nil || other == own {
		return own, nil // the command fails with the error of its own node
	}
	fmt.Fprintf(c.App.ErrWriter, "This machine's node does not respond; asking %s instead.\n", other)
	return other, c.Set("address", other)
}
