package main

import (
	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

var sharedFlag = &cli.BoolFlag{Name: "shared", Usage: "allow several clients to write it at once"}

func (s *shell) vdiShareCommand() *command {
	return &command{Command: cli.Command{Name: "share", Usage: "allow several clients to write a VDI at once; it must have no writer now", Flags: withAsk(ifMatchFlag), Action: s.vdiShare},
		Topic: "Writers", Args: []argument{vdiArg}, Examples: []string{"sheep vdi share quorum-disk"}}
}

func (s *shell) vdiShare(c *cli.Context) error {
	r := manage.VDIRequest{Name: c.Args().First()}
	return perform(s, c, "Failed to share VDI "+r.Name, (*manage.Client).ShareVDI, r)
}

func (s *shell) vdiUnshareCommand() *command {
	return &command{Command: cli.Command{Name: "unshare", Usage: "allow only one writer of a VDI at a time; it must have none now", Flags: withAsk(ifMatchFlag), Action: s.vdiUnshare},
		Topic: "Writers", Args: []argument{vdiArg}, Examples: []string{"sheep vdi unshare quorum-disk"}}
}

func (s *shell) vdiUnshare(c *cli.Context) error {
	r := manage.VDIRequest{Name: c.Args().First()}
	return perform(s, c, "Failed to unshare VDI "+r.Name, (*manage.Client).UnshareVDI, r)
}
