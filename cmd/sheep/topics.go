package main

import "github.com/sheepdog-go/sheepdog/internal/cli/cmdline"

var firstSteps = [][2]string{
	{"sheep dev", "try a cluster on this machine; then, in another terminal:"},
	{"sheep vdi create vm1 20G", "create a virtual disk (VDI)"},
	{"sheep vdi info vm1", "see all about it"},
	{"sheep-nbd -t -k vm1.sock vm1", "serve it to a guest"},
	{"sheep status", "see the cluster's health, and what to do next"},
	{"sheep vdi create --help", "see a command's options and examples"},
}

// topics divide the long lists of commands. A command that is missing here is listed last.
var topics = map[string][]cmdline.Topic{
	"": {
		{Title: "Virtual disks", Commands: "vdi backup mirror nvme"},
		{Title: "Running a cluster", Commands: "status setup dev daemon cluster node disk"},
		{Title: "Security", Commands: "access tenant tls"},
	},
	"cluster": {
		{Title: "Health", Commands: "info space events doctor check wait watch"},
		{Title: "Setup", Commands: "format join token set alter-copy import"},
		{Title: "Maintenance", Commands: "upgrade shutdown secure rotate-ca"},
		{Title: "After a permanent loss", Commands: "rescue recover"},
	},
	"vdi": {
		{Title: "Basics", Commands: "create list info resize rename set delete undelete xml"},
		{Title: "Snapshots and clones", Commands: "snapshot clone rollback tree graph"},
		{Title: "Data in and out", Commands: "import export read write backup restore fill"},
		{Title: "Writers", Commands: "lock handover share unshare"},
		{Title: "Storage and encryption", Commands: "alter-copy compact check object change-key"},
		{Title: "Custom attributes", Commands: "setattr getattr"},
	},
}
