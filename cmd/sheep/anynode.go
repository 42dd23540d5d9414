package main

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/cli/nodes"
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
	m := manage.Manager{Reports: anyNode{addrs: addrs}}
	m.Observer.Warn = func(n manage.Notice) { fmt.Fprintln(s.err, n.Text) }
	return m.AwaitStatus(c.Context, r)
}
