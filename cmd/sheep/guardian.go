package main

import (
	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/guard"
)

// guardianName is the hidden command by which a daemon starts its guardian.
const guardianName = "guardian"

func (s *shell) guardianCommand() *command {
	return &command{Command: cli.Command{Name: guardianName, Hidden: true, Usage: "the watchdog that a daemon starts: reports the daemon's exit to the cluster",
		Action: func(*cli.Context) error {
			s.waits.Stop()
			if code := guard.Main(); code != 0 {
				return &coded{code, ""}
			}
			return nil
		}}, OwnCount: true}
}
