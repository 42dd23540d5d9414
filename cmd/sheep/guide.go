package main

import (
	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/plain"
)

func (s *shell) manCommand() *command {
	return &command{Command: cli.Command{Name: "man", Usage: "print the manual page", Action: func(c *cli.Context) error {
		s.printf("%s", plain.Lines(guide.Page(c.App)))
		return nil
	}}, Topic: "Other", OwnCount: true, Examples: []string{"sheep man | man -l -"}}
}

// guide goes into --help and the manual page.
var guide = &cmdline.Guide{FirstSteps: [][2]string{
	{"sheep dev", "try a cluster on this machine; then, in another terminal:"},
	{"sheep vdi create vm1 20G", "create a virtual disk (VDI)"},
	{"sheep vdi info vm1", "see all about it"},
	{"sheep-nbd -t -k vm1.sock vm1", "serve it to a guest"},
	{"sheep status", "see the cluster's health, and what to do next"},
	{"sheep vdi create --help", "see a command's options and examples"},
}, Sections: []cmdline.Section{
	{Title: "EXIT STATUS", Terms: [][2]string{
		{"0", "done"}, {"1", "refused or failed"}, {"2", "no connection, or the system failed"}, {"3", "exists already"},
		{"4", "no space"}, {"5", "not found"}, {"64", "usage error"},
	}},
	{Title: "ENVIRONMENT", Terms: [][2]string{
		{"SHEEP_ADDRESS", "the nodes to contact, unless --address is given"},
		{"SHEEP_KEY_FILE, SHEEP_KEY_COMMAND", "the keys of encrypted VDIs, unless an option names them"},
		{"SHEEP_TOKEN", "a user's token for a secure cluster"},
		{"SHEEP_TOKEN_FILE", "a file that holds the token"},
		{"SHEEP_ZONE", "the zone to read from, on a machine without a node"},
	}},
	{Title: "FILES", Terms: [][2]string{
		{"/etc/sheepdog/sheep.conf", "the options of the local node; commands read its address there, or SHEEP_ADDRESS and SHEEP_TOKEN_FILE"},
		{defaultDir, "the node's data"},
	}},
	{Title: "SEE ALSO", Terms: [][2]string{
		{"sheep-nbd(8)", "serves one VDI to a virtual machine or to the kernel"},
		{"/usr/share/doc/sheepdog", "how to install and run a cluster"},
	}},
}}
