package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/waiting"
)

// nodeWaits explains a wait by the status of the node that a command uses. expected says that the
// command is made for a cluster that does not serve, so that such a status is no cause.
func nodeWaits(node *manage.Client, expected bool) waiting.Source {
	denied := false // each refused request would be an entry in the audit log
	awaited := "for the cluster at " + node.Addr()
	return func(ctx context.Context) (string, bool) {
		if denied {
			return awaited, false
		}
		t, err := node.Condition(ctx)
		switch denied = errors.Is(err, fs.ErrPermission); {
		case denied:
			return awaited, false
		case err != nil:
			return awaited + ", where no node reports its status", false
		case (t.Is == manage.Unformatted || t.Is == manage.Joining) && shortOfProcessors(ctx, node):
			return awaited + ", because " + machineBusy, true
		case t.Is.Waits() && !expected:
			return fmt.Sprintf("%s. Next step: %s", strings.TrimPrefix(t.Text, "waiting: "), cmp.Or(t.Next, "none")), true
		}
		return "the command has not finished; the cluster's status is: " + t.Text, false
	}
}

const machineBusy = "the machine is short of processors; `top` shows what uses them"

func shortOfProcessors(ctx context.Context, node *manage.Client) bool {
	n, err := node.Node(ctx)
	return err == nil && n.Self != nil && n.Self.Strain != nil && n.Self.Strain.Processors
}

// input is stdin, for a command that reads data from it.
func (s *shell) input() io.Reader {
	s.waits.ReadsInput()
	return s.in
}
