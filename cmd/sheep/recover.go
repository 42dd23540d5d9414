package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/plain"
)

func (s *shell) recoverCommand() *command {
	return &command{Command: cli.Command{Name: "recover", Usage: "give up copies that are permanently lost; needs a quorum (without one: rescue)"},
		Topic: "After a permanent loss", Below: []*command{
			{Command: cli.Command{Name: "force", Usage: "continue without the nodes and drives that groups wait for; may lose data", Flags: withAsk(forceFlag),
				Action: s.recoverForce},
				Examples: []string{"sheep cluster recover force"}},
		}}
}

func (s *shell) recoverForce(c *cli.Context) error {
	var p manage.ForcePlan
	err := s.manage(c, "Failed to recover", func(ctx context.Context, m *manage.Client) (err error) {
		// The question has a line for each VDI. Names and tags cannot contain line breaks.
		m.Observer.Confirm = func(n manage.Notice) error { return s.confirm(c, strings.Split(advised(n), "\n")...) }
		p, err = m.ForceRecovery(ctx, manage.ForceRequest{})
		return err
	})
	if err != nil {
		return err
	}
	if len(p.Groups)+len(p.Shards) == 0 {
		s.printf("Nothing to recover: no group waits for a node that is out of service, or has lost its only copy\n")
		return nil
	}
	if p.Decided > 0 {
		s.printf("The dispute of %d groups is decided; `sheep status` shows when it has ended.\n", p.Decided)
	}
	if len(p.Groups) > p.Decided {
		var incomplete string
		if p.Incomplete > 0 {
			incomplete = fmt.Sprintf(" %d with incomplete copies,", p.Incomplete)
		}
		s.printf("%d groups continue: %d with fewer copies, %d with the nodes that returned, %d with older copies,%s %d empty.\n",
			len(p.Groups)-p.Untouched-p.Decided, p.Fewer, p.Unflushed, p.Older, incomplete, p.Empty-p.Incomplete)
	}
	if len(p.Shards) > 0 {
		s.printf("%d groups have given up the encoded blocks that cannot be decoded.\n", len(p.Shards))
	}
	if len(p.Losses) > 0 {
		s.printf("%s\nCheck the file systems in their guests.\n", plain.Lines(p.Affected()))
	}
	if len(p.Missing) > 0 {
		s.printf("%s\n", plain.Lines(health.AfterForce(p.Missing)))
	}
	return nil
}
