package main

import (
	"context"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/nodes"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
)

// call runs one operation, as shell.manage does, and returns its result.
func call[In, Out any](s *shell, c *cli.Context, what string, op func(*manage.Client, context.Context, In) (Out, error), in In) (out Out, err error) {
	err = s.manage(c, what, func(ctx context.Context, m *manage.Client) (err error) {
		if m, err = ifMatch(c, m, manage.SubjectsOf(in)...); err == nil {
			out, err = op(m, ctx, in)
		}
		return err
	})
	return out, err
}

var ifMatchFlag = &cli.StringFlag{Name: "if-match",
	Usage: "change nothing unless the VDI has this `UID` or ETag, which sheep vdi info --json shows; commas separate those of several VDIs"}

// ifMatch returns a client that changes the named VDIs only under the precondition of --if-match.
func ifMatch(c *cli.Context, m *manage.Client, names ...string) (*manage.Client, error) {
	if !c.IsSet(ifMatchFlag.Name) {
		return m, nil
	}
	return m.IfMatch(c.Context, names, c.String(ifMatchFlag.Name))
}

// perform is call for a command that prints nothing.
func perform[In, Out any](s *shell, c *cli.Context, what string, op func(*manage.Client, context.Context, In) (Out, error), in In) error {
	_, err := call(s, c, what, op, in)
	return err
}

// request is call for a single request to a node, which must be answered within askTimeout.
func request[Out any](s *shell, c *cli.Context, what string, op func(*manage.Client, context.Context) (Out, error)) (Out, error) {
	return requestWithin(s, c, askTimeout, what, op)
}

func requestWithin[Out any](s *shell, c *cli.Context, most time.Duration, what string, op func(*manage.Client, context.Context) (Out, error)) (Out, error) {
	return call(s, c, what, func(m *manage.Client, ctx context.Context, _ struct{}) (Out, error) {
		ctx, cancel := context.WithTimeout(ctx, most)
		defer cancel()
		return op(m, ctx)
	}, struct{}{})
}

// show is request for a command whose JSON output is the result itself. print prints other styles.
func show[Out any](s *shell, c *cli.Context, what string, op func(*manage.Client, context.Context) (Out, error), print func(Out) error) error {
	out, err := request(s, c, what, op)
	switch {
	case err != nil:
		return err
	case style(c) == output.JSON:
		return output.Value(s.out, out)
	}
	return print(out)
}

// send is request without a result.
func (s *shell) send(c *cli.Context, what string, op func(*manage.Client, context.Context) error) error {
	_, err := request(s, c, what, func(m *manage.Client, ctx context.Context) (any, error) { return nil, op(m, ctx) })
	return err
}

// direct gives f a client of the node. Unlike shell.manage it does not report that the node waits
// for a quorum, which is expected while a node joins or is rescued.
func (s *shell) direct(c *cli.Context, what string, f func(*manage.Client) error) error {
	addr, err := address(c)
	if err != nil {
		return err
	}
	m := nodes.Admin(addr)
	defer m.Close()
	defer s.waits.Await(nodeWaits(m, true))()
	return wrapFailure(what, f(m))
}
