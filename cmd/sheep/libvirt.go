package main

import (
	"cmp"
	"context"
	"io"
	"os"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/internal/cli/nodes"
	"github.com/sheepdog-go/sheepdog/internal/libvirt"
)

func (s *shell) libvirtCommand() *cli.Command {
	return &cli.Command{Name: "libvirt-hook", Hidden: true, Usage: "for libvirt's hook: prepare or release the disks of a guest",
		Flags: withAsk(), Action: s.libvirtHook}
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
	c.App.ErrWriter = io.Discard // each question would repeat that another node stands in
	given := c.String("address")
	connect := func(ctx context.Context, list string) (libvirt.Cluster, error) {
		once := *c // the node is chosen for each question, since nodes come and go during a wait
		once.Context = ctx
		if err := once.Set("address", cmp.Or(list, given)); err != nil {
			return nil, err
		}
		addr, err := address(&once)
		if err != nil {
			return nil, err
		}
		return nodes.Admin(addr), nil
	}
	hook := libvirt.Hook{Host: host, Script: c.Args().First(), Table: os.Getenv("SHEEP_NBDTAB"), Log: s.err, Run: libvirt.Run, Connect: connect}
	return hook.Do(c.Context, c.Args().Get(1), c.Args().Get(2), s.in)
}
