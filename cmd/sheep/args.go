package main

import (
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/vdi/image"
)

type (
	command  = cmdline.Command
	argument = cmdline.Arg
	values   = map[string]cmdline.Source
)

// Arguments and completions that several commands share.
var (
	vdiArg        = argument{Name: "NAME", Help: "a VDI's name", Kind: cmdline.VDI, Complete: cmdline.VDIs}
	selectionArg  = argument{Name: "NAME", Help: "a VDI's name, or a pattern such as 'web-*'", Kind: cmdline.VDI, Complete: cmdline.VDIs, Optional: true}
	snapshotArg   = argument{Name: "NAME", Help: "a VDI's name", Kind: cmdline.Snapshot, Complete: cmdline.Exports}
	exportArg     = argument{Name: "NAME", Help: "a VDI; NAME:SNAP is one of its snapshots", Kind: cmdline.VDI, Complete: cmdline.Exports}
	newArg        = argument{Name: "NEW", Help: "the new name, without spaces, / and :", Complete: cmdline.Nothing}
	offsetArg     = argument{Name: "OFFSET", Help: "the first byte, such as 4096 or 1G (default: 0)", Kind: cmdline.Size, Complete: cmdline.Nothing}
	lengthArg     = argument{Name: "LENGTH", Help: "the number of bytes (default: all)", Kind: cmdline.Size, Complete: cmdline.Nothing}
	attributeArg  = argument{Name: "KEY", Help: "an attribute's name", Complete: cmdline.Attributes}
	nodeArg       = argument{Name: "NODE", Help: "a node's name, number or HOST:PORT, or self for the node that is contacted", Complete: cmdline.NodeIDs}
	driveArg      = argument{Name: "DIR", Help: "the drive's directory on the node's machine", Complete: cmdline.Dirs}
	stoppedArg    = argument{Name: "DIR", Help: "a data directory of a stopped node", Complete: cmdline.Dirs}
	archiveArg    = argument{Name: "TARGET", Help: "a directory, or s3://BUCKET/PATH", Complete: cmdline.Dirs}
	archivedArg   = argument{Name: "NAME", Help: "a VDI's name", Complete: cmdline.Source{Words: archivedNames}}
	setArg        = argument{Name: "SET", Help: "a mirror set's name", Complete: cmdline.MirrorSets}
	userArg       = argument{Name: "USER", Help: "a user's name", Complete: cmdline.Users}
	patternArg    = argument{Name: "PATTERN", Help: "a VDI's name, a pattern such as 'web-*', or NAME:SNAP for snapshots alone; with mirror, a mirror set", Complete: cmdline.VDIs}
	tenantArg     = argument{Name: "TENANT", Help: "a tenant's name: up to 14 letters, digits, _ and -", Complete: cmdline.Tenants}
	hostArg       = argument{Name: "HOSTNQN", Help: "the host's name, from its /etc/nvme/hostnqn", Complete: cmdline.Nothing}
	tenantHostArg = argument{Name: "HOSTNQN", Help: "an NVMe host's name, from its /etc/nvme/hostnqn", Complete: cmdline.Nothing}
	certsArg      = argument{Name: "DIR", Help: "the directory of the certificates (default: /etc/sheepdog/tls)", Complete: cmdline.Dirs}
	certsOutArg   = argument{Name: "OUT-DIR", Help: "the directory for the new certificate and its key", Complete: cmdline.Dirs}

	roles        = cmdline.OneOf("client", "reader", "operator", "administrator")
	imageFormats = cmdline.OneOf(image.Formats...)
	logLevels    = cmdline.OneOf("debug", "info", "warn", "error")
	logFormats   = cmdline.OneOf("text", "json")
)

func optional(a argument) argument {
	a.Optional = true
	return a
}

func repeated(a argument) argument {
	a.Repeated = true
	return a
}
