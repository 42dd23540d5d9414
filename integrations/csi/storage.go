package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc/status"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

const storageUsage = `Usage: sheep-csi storage COMMAND

These commands are the entry points of the chart's storage pods.

  run [OPTIONS] DIR[,DIR...] [-- OPTIONS OF sheep daemon]
             run a secure node, which waits for its turn before it stops
  guard      do nothing until a signal arrives
  uninstall  shut the cluster down, unless a VDI is open

SHEEP_ADDRESS or /etc/sheepdog/sheep.conf must name the node. Options of run:
`

// uninstallTimeout is shorter than the five minutes that Helm waits for a hook.
const uninstallTimeout = 2 * time.Minute

// storageMain runs `sheep-csi storage`, and returns its exit code.
func storageMain(args []string) int {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	var s storageNode
	flags := flag.NewFlagSet("sheep-csi storage", flag.ContinueOnError)
	flags.StringVar(&s.probeAddress, "probes", "127.0.0.1:7009", "serve /ready and /in-sync at this `address`")
	flags.StringVar(&s.joinTokenFile, "join-token-file", "", "a blank node joins as soon as this `file` exists")
	flags.DurationVar(&s.turnWait, "turn-wait", 15*time.Minute, "after this `time`, stop although it is not the node's turn")
	flags.Usage = func() {
		fmt.Fprint(os.Stderr, storageUsage)
		flags.PrintDefaults()
	}
	var err error
	switch {
	case len(args) == 1 && args[0] == "guard":
		<-ctx.Done()
	case len(args) == 1 && args[0] == "uninstall":
		err = uninstall(ctx)
	case len(args) > 1 && args[0] == "run":
		if err := flags.Parse(args[1:]); errors.Is(err, flag.ErrHelp) {
			return 0
		} else if err != nil {
			return 64
		}
		rest := flags.Args()
		if len(rest) == 0 || len(rest) > 1 && rest[1] != "--" || s.turnWait < 0 {
			flags.Usage()
			return 64
		}
		s.drives, s.options = strings.Split(rest[0], ","), rest[min(2, len(rest)):]
		err = s.run(ctx)
	default:
		flags.Usage()
		if len(args) == 1 && (args[0] == "-h" || args[0] == "--help") {
			return 0
		}
		return 64
	}
	if err != nil {
		fmt.Fprintln(log.Writer(), "sheep-csi storage:", err)
		return 1
	}
	return 0
}

// uninstall prepares the removal of all pods. Without the driver and the nodes, open volumes could
// not be unmounted. After the shutdown no node waits for its turn.
func uninstall(ctx context.Context) error {
	if file := os.Getenv("SHEEP_TOKEN_FILE"); file != "" {
		if _, err := os.Stat(file); errors.Is(err, fs.ErrNotExist) {
			slog.Info("the driver has no token yet, so it has opened no volume")
			return nil
		}
	}
	ctx, cancel := context.WithTimeout(ctx, uninstallTimeout)
	defer cancel()
	var locks []manage.Lock
	err := withCluster(ctx, func(c *manage.Client) (err error) {
		if locks, err = c.ListLocks(ctx, struct{}{}); err != nil || len(locks) > 0 {
			return err
		}
		return c.Shutdown(ctx)
	})
	if err != nil {
		return fmt.Errorf("cannot shut the cluster down: %s. If no volume is in use, uninstall with --no-hooks", status.Convert(err).Message())
	}
	if len(locks) > 0 {
		first := locks[0]
		return fmt.Errorf("volumes are open (%d), such as %s by %s. Stop their pods, and uninstall again", len(locks), first.Name, first.Owner)
	}
	slog.Info("the cluster is shut down; its drives keep all data")
	return nil
}
