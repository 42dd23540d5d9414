package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
)

func (s *shell) nodeProfileCommand() *command {
	return &command{Command: cli.Command{Name: "profile", Usage: "save a CPU or memory profile of a node, for go tool pprof", Action: s.nodeProfile,
		Flags: withAsk(&cli.IntFlag{Name: "seconds", Value: 30, Usage: "record a CPU profile for `N` seconds"})},
		Args: []argument{{Name: "KIND", Help: "cpu, heap, allocs or goroutine", Complete: cmdline.OneOf("cpu", "heap", "allocs", "goroutine")},
			{Name: "FILE", Help: "a new file for the profile", Complete: cmdline.Files}},
		Examples: []string{"sheep node profile cpu cpu.pprof --seconds 10", "sheep node profile heap heap.pprof -a 10.0.0.2"}}
}

func (s *shell) nodeProfile(c *cli.Context) error {
	kind, file, seconds := c.Args().Get(0), c.Args().Get(1), c.Int("seconds")
	switch most := int(manage.ProfileTimeMax.Seconds()); {
	case !slices.Contains(manage.ProfileKinds, kind):
		return usagef("Invalid profile %q: use one of %s", kind, strings.Join(manage.ProfileKinds, ", "))
	case kind != "cpu" && c.IsSet("seconds"):
		return usagef("--seconds applies only to the cpu profile")
	case kind != "cpu":
		seconds = 0
	case seconds < 1 || seconds > most:
		return usagef("Invalid --seconds %d: use 1 to %d", seconds, most)
	}
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return fmt.Errorf("Failed to save the profile: %w", err)
	}
	defer f.Close()
	err = s.askFor(c, time.Duration(seconds)*time.Second+askTimeout, func(ctx context.Context, a *manage.Client) error {
		if seconds > 0 {
			fmt.Fprintf(s.err, "Recording the CPU profile of %s for %d s\n", a.Addr(), seconds)
			defer s.waits.Hold()()
		}
		profile, err := a.Profile(ctx, kind, seconds)
		if err == nil {
			_, err = f.Write(profile)
		}
		return err
	})
	if err == nil {
		err = f.Close()
	}
	if err != nil {
		os.Remove(file)
		return err
	}
	return s.printPath(c, file)
}
