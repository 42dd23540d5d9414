package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/cluster/textfile"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/nodes"
	"github.com/sheepdog-go/sheepdog/internal/app/watch"
)

const watchRepeatMin = time.Minute

func (s *shell) watchCommand() *command {
	return &command{Command: cli.Command{Name: "watch", Usage: "run a program whenever the cluster's findings change", Action: s.clusterWatch,
		Description: "It keeps running. The program gets a report on its standard input, as JSON with --json. " +
			"If it fails or takes more than a minute, it is run again with the newest findings.", Flags: withAsk(
			&cli.StringFlag{Name: cmdline.ExecFlag, TakesFile: true, Usage: "the `PROGRAM` to run; all words after it are its arguments, so give this option last"},
			&cli.DurationFlag{Name: "repeat", DefaultText: "never", Usage: "also report after this `INTERVAL` without a change, such as 24h"},
			&cli.DurationFlag{Name: "settle", Value: watch.DefaultSettle, Usage: "report a change once it has lasted for this `DURATION`"},
			&cli.StringFlag{Name: "state", TakesFile: true, DefaultText: "in ~/.local/state/sheepdog", Usage: "remember the last report in `FILE`"})},
		Topic: "Health", Args: []argument{{Name: "ARG", Help: "an argument of the program, passed as given", Complete: cmdline.Files, Optional: true, Repeated: true}},
		Examples: []string{"sheep cluster watch --exec logger -t sheepdog", "sheep cluster watch --repeat 24h --exec mail -s Sheepdog root"}}
}

func (s *shell) clusterWatch(c *cli.Context) error {
	s.becomeService()
	args := append([]string{c.String(cmdline.ExecFlag)}, c.Args().Slice()...)
	cfg := watch.Config{State: c.String("state"), Settle: c.Duration("settle"), Repeat: c.Duration("repeat"), Log: slog.New(slog.NewTextHandler(s.err, nil))}
	switch {
	case slices.Contains(args, "#"):
		return commentInArguments(c, "#")
	case args[0] == "":
		return usagef("%[1]s: --exec is missing; Usage: %[1]s [OPTION...] --exec PROGRAM [ARG]...", c.Command.HelpName)
	case cfg.Settle < 0 || cfg.Settle > 24*time.Hour:
		return usagef("--settle takes 0s to 24h")
	case c.IsSet("repeat") && cfg.Repeat < watchRepeatMin:
		return usagef("--repeat must be at least %s", watchRepeatMin)
	}
	if _, err := exec.LookPath(args[0]); err != nil {
		return usagef("Cannot run '%s': %v; --exec takes a program and its arguments as separate words, and uses no shell", args[0], errors.Unwrap(err))
	}
	if err := textfile.CheckScript(args[0]); err != nil {
		return usagef("Cannot run '%s': %v", args[0], err)
	}
	addrs, err := candidates(c)
	if err != nil {
		return err
	}
	if _, err := nodes.Token(); err != nil {
		return err
	}
	if cfg.State == "" {
		if cfg.State, err = defaultWatchState(addrs, args); err != nil {
			return usagef("There is no place for the state file (%v): name one with --state", err)
		}
	}
	// The program runs as the same user. It must not read the token from /proc.
	if err := unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0); err != nil {
		return systemf("hide the token from the program: %w", err)
	}
	poller := &watch.Poller{Addrs: append(addrs, otherNodes(c, addrs[0])...), Dial: nodes.Admin}
	defer poller.Close()
	cfg.Poll = poller.Poll
	cfg.Deliver = watch.Program{Args: args, Style: style(c), Stdout: s.stdout, Stderr: s.stderr, Limit: watch.ProgramLimit}.Deliver
	s.waits.Stop()
	if err := watch.Run(c.Context, cfg); err != nil {
		return systemf("Cannot use the state file: %v; name another with --state", err)
	}
	return nil
}

// defaultWatchState gives each pair of a cluster and a program its own file.
func defaultWatchState(addrs, args []string) (string, error) {
	dir := os.Getenv("XDG_STATE_HOME")
	if dir == "" {
		home, err := os.UserHomeDir()
		if err != nil {
			return "", err
		}
		dir = filepath.Join(home, ".local", "state")
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q", addrs, args))
	return filepath.Join(dir, "sheepdog", fmt.Sprintf("watch-%x.json", sum[:6])), nil
}
