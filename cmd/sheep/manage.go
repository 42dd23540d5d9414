package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/nodes"
)

// manage runs operations on the cluster that the flags name. Their questions, warnings and progress
// go to the terminal. what, such as "Failed to rename VDI a", precedes an error; it may be "".
func (s *shell) manage(c *cli.Context, what string, f func(ctx context.Context, m *manage.Client) error) error {
	addr, err := address(c)
	if err != nil {
		return err
	}
	client := nodes.Admin(addr)
	defer client.Close()
	if ignoresGroups(c) {
		client = client.Brief()
	}
	defer s.waits.Await(nodeWaits(client, false))()
	var bar *progress
	endBar := func() {
		if bar != nil {
			bar.end()
			bar = nil
		}
	}
	defer endBar()
	err = f(c.Context, client.Observed(manage.Observer{
		Confirm: func(n manage.Notice) error {
			endBar()
			return s.confirm(c, advised(n))
		},
		Doubt: func(n manage.Notice) error {
			return s.doubt(c, advised(n))
		},
		Warn: func(n manage.Notice) {
			endBar()
			fmt.Fprintln(s.err, advised(n))
		},
		Progress: func(p manage.Step) {
			if bar == nil || bar.what != p.What {
				endBar()
				bar = s.newProgress(p.What, p.Bytes)
				bar.silent = p.Bytes && !terminal(s.err) // in a script, stderr is for errors
			}
			bar.set(p.Done, p.Total)
		},
	}))
	if _, own := errors.AsType[*coded](err); own || manage.ReasonOf(err) == manage.CannotOpen {
		return err
	}
	return wrapFailure(what, err)
}

// ignoresGroups reports whether a command is one for VDIs that reads no placement group.
func ignoresGroups(c *cli.Context) bool {
	path := strings.Fields(c.Command.HelpName) // sheep vdi create
	return len(path) > 2 && path[1] == "vdi" && !slices.Contains([]string{"alter-copy", "object", "track"}, path[2])
}
