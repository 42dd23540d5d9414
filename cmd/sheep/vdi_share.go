package main

import (
	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

var sharedFlag = &cli.BoolFlag{Name: "shared", Usage: "allow several clients to write it at once"}

func (s *shell) vdiShare(c *cli.Context) error {
	r := manage.VDIRequest{Name: c.Args().First()}
	return perform(s, c, "Failed to share VDI "+r.Name, (*manage.Client).ShareVDI, r)
}

func (s *shell) vdiUnshare(c *cli.Context) error {
	r := manage.VDIRequest{Name: c.Args().First()}
	return perform(s, c, "Failed to unshare VDI "+r.Name, (*manage.Client).UnshareVDI, r)
}
