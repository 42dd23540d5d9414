package main

import (
	"cmp"
	"context"
	"os"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/internal/app/cli/nodes"
	"github.com/sheepdog-go/sheepdog/internal/app/libvirt"
)

func (s *shell) libvirtCommand() *command {
	return &command{Command: cli.Command{Name: "libvirt-hook", Hidden: true, Usage: "for libvirt's hook: prepare or release the disks of a guest", Flags: withAsk(),
		Action: s.libvirtHook}, OwnCount: true}
}

// libvirtHook prints nothing, since that would replace the guest's definition.
func (s *shell) libvirtHook(c *cli.Context) error {
	s.waits.Stop()
	if err := arguments(c, "SCRIPT", "GUEST", "STEP"); err != nil {
		return err
	}
	host, err := os.Hostname()
	if err != nil {
		return err
	}
	given, last := c.String("address"), ""
	// The node is chosen for each question, since nodes come and go during a wait. The one that has
	// answered last is asked first, so one that hangs delays only a single question, and briefly.
	connect := func(ctx context.Context, list string) (libvirt.Cluster, error) {
		if err := c.Set("address", cmp.Or(list, given)); err != nil {
			return nil, err
		}
		addrs, err := candidates(c)
		if err != nil {
			return nil, err
		}
		addrs = append(addrs, otherNodes(c, addrs[0])...)
		if i := slices.Index(addrs, last); i > 0 {
			addrs[0], addrs[i] = last, addrs[0]
		}
		if last, err = nodes.Choose(ctx, addrs); err != nil {
			return nil, err
		}
		return nodes.Admin(last), nil
	}
	hook := libvirt.Hook{Host: host, Script: c.Args().First(), Table: os.Getenv("SHEEP_NBDTAB"), Log: s.err, Run: libvirt.Run, Connect: connect}
	return hook.Do(c.Context, c.Args().Get(1), c.Args().Get(2), s.in)
}
