package main

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/quiesce"
	"github.com/sheepdog-go/sheepdog/cluster/textfile"
	"github.com/sheepdog-go/sheepdog/internal/app/nbdkernel"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// freezeVariable gives all services of a host their hook, also those without a line in the table.
const freezeVariable = "SHEEP_FREEZE_HOOK"

func freezeFlags() []cli.Flag {
	return []cli.Flag{&cli.StringFlag{Name: "freeze-hook", TakesFile: true, DefaultText: "$" + freezeVariable,
		Usage: "run `PROGRAM` to freeze the VDI's guest for the snapshots of rules and backups"}}
}

// parseFreezeHook returns the hook's path, or "" if there is none.
func parseFreezeHook(c *cli.Context, o *options) (string, error) {
	if _, snap := vdi.SplitName(o.target); o.readOnly || snap != "" || c.IsSet("offline") {
		if c.IsSet("freeze-hook") {
			return "", usageError{fmt.Errorf("--freeze-hook needs a VDI that is written: not -r, --offline or a snapshot")}
		}
		return "", nil
	}
	name := c.String("freeze-hook")
	if !c.IsSet("freeze-hook") {
		// A mistake in a variable for all services must not keep their guests from starting. It
		// becomes a finding.
		return os.Getenv(freezeVariable), nil
	}
	if name == "" {
		return "", nil
	}
	path, err := exec.LookPath(name)
	if err != nil {
		return "", usageError{fmt.Errorf("--freeze-hook needs a program that can be run: %w", err)}
	}
	return path, nil
}

// hookEnvironment is this process's environment without its secrets, and with where the VDI is
// served. So a hook can check that the guest uses it.
func hookEnvironment(o *options) []string {
	env := slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "SHEEP_") || strings.HasPrefix(v, "LISTEN_") || strings.HasPrefix(v, "NOTIFY_SOCKET=")
	})
	switch socket, _ := filepath.Abs(o.socket.Path); {
	case o.device.wanted && o.device.Device != nbdkernel.AnyDevice:
		return append(env, "SHEEP_DEVICE="+nbdkernel.DeviceName(o.device.Device))
	case o.device.wanted:
		return env
	case o.socket.Path != "":
		return append(env, "SHEEP_SOCKET="+socket)
	}
	return append(env, "SHEEP_EXPORT="+cmp.Or(o.export, o.target))
}

// freezeAgent runs the hook for the sessions of a client.
func (d *disks) freezeAgent(client string, o *options, log *slog.Logger) *quiesce.Agent {
	return &quiesce.Agent{Maps: d.watcher, Propose: d.watcher.Propose, Client: client,
		Hook: quiesce.Program(o.freezeHook, hookEnvironment(o)), Log: log}
}

// freezeGuests serves the cluster's requests to freeze the guest until ctx ends or stop is called.
func (d *disks) freezeGuests(ctx context.Context, o *options, log *slog.Logger) (stop func()) {
	if o.freezeHook == "" {
		return func() {}
	}
	if err := textfile.CheckScript(o.freezeHook); err != nil {
		log.Warn("the freeze hook will fail", "err", err)
	}
	agent := d.freezeAgent(d.client.ID(), o, log)
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		agent.Run(ctx)
	}()
	return func() {
		cancel()
		<-done
	}
}
