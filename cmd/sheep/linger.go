package main

import (
	"os"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/internal/app/cli/nodes"
	"github.com/sheepdog-go/sheepdog/internal/app/poweroff"
)

func (s *shell) lingerCommand() *command {
	return &command{Command: cli.Command{Name: "linger", Hidden: true, Usage: "for sheep-turn.service: wait while guests of other machines need this node to shut down",
		Flags: []cli.Flag{&cli.DurationFlag{Name: "for", Value: 6 * time.Minute, Usage: "wait for this `TIME` at most"}}, Action: func(c *cli.Context) error {
			s.waits.Stop()
			addrs, err := candidates(c)
			if err != nil {
				return err
			}
			host, err := os.Hostname()
			if err != nil {
				return err
			}
			node := nodes.Admin(addrs[0])
			defer node.Close()
			poweroff.Linger(c.Context, node, host, c.Duration("for"), s.err)
			return nil
		}}, OwnCount: true}
}
