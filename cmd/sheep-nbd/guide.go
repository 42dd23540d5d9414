package main

import (
	"github.com/sheepdog-go/sheepdog/internal/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/nbdtab"
)

// guide goes into --help and the manual page.
var guide = &cmdline.Guide{
	Arguments: map[string]string{"NAME": "the VDI to serve; NAME:SNAP is one of its snapshots; QEMU's sheepdog:[HOST:PORT:]NAME[:SNAP] works too"},
	Examples: map[string][]string{"": {
		"sheep-nbd -t -k /run/sheep-nbd/vm1.sock vm1",
		"sheep-nbd -a 10.0.0.1,10.0.0.2 --token-file token -k vm1.sock vm1",
		"sheep-nbd --vhost-user /run/sheep-nbd/vm1.sock vm1",
		"sheep-nbd -r -p 10810 vm1:monday",
		"sheep-nbd -c /dev/nbd0 --fork data",
		"sheep-nbd -d /dev/nbd0",
		"sheep-nbd --offline /mnt/node1,/mnt/node2 -k vm1.sock vm1",
	}},
	Sections: []cmdline.Section{
		{Title: "FILES", Terms: [][2]string{
			{"/etc/sheepdog/sheep.conf", "names the nodes and the token file, unless --address or SHEEP_ADDRESS is given, and the zone"},
			{nbdtab.File, "one line for each service sheep-nbd@NAME that needs options: NAME VDI OPTION..."},
			{nbdtab.SocketDir + "/NAME.sock", "where sheep-nbd@NAME serves the VDI NAME if the table has no line for it"},
		}},
		{Title: "SEE ALSO", Terms: [][2]string{{"sheep(8)", "runs nodes and manages VDIs"}}},
	},
}

// completions say what shells offer for the argument and for the values of flags.
var completions = cmdline.Sources{
	"NAME":           cmdline.Exports,
	"--socket":       cmdline.Files,
	"--vhost-user":   cmdline.Files,
	"--plain-socket": cmdline.Files,
	"--key-file":     cmdline.Files,
	"--token-file":   cmdline.Files,
	"--pid-file":     cmdline.Files,
	"--freeze-hook":  cmdline.Files,
	"--connect":      cmdline.Files,
	"--disconnect":   cmdline.Files,
	"--tab":          cmdline.VDIs,
	"--tab-file":     cmdline.Files,
	"--tls":          cmdline.OneOf("off", "allow", "require"),
	"--offline":      cmdline.Dirs,
	"--tls-dir":      cmdline.Dirs,
	"--tls-access":   cmdline.Files,
	"--log-level":    cmdline.OneOf("debug", "info", "warn", "error"),
	"--block-size":   cmdline.OneOf("512", "1024", "2048", "4096"),
}
