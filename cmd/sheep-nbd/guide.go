package main

import (
	"github.com/sheepdog-go/sheepdog/cmd/sheep/complete"
	"github.com/sheepdog-go/sheepdog/cmd/sheep/manual"
)

// guide goes into --help and the manual page.
var guide = &manual.Guide{
	Arguments: map[string]string{"NAME": "the VDI to serve; NAME:SNAP is one of its snapshots"},
	Examples: map[string][]string{"": {
		"sheep-nbd -t -k /run/sheep-nbd/vm1.sock vm1",
		"sheep-nbd -a 10.0.0.1,10.0.0.2 --token-file token -k vm1.sock vm1",
		"sheep-nbd -r -p 10810 vm1:monday",
		"sheep-nbd -c /dev/nbd0 --fork data",
		"sheep-nbd -d /dev/nbd0",
		"sheep-nbd --offline /mnt/node1,/mnt/node2 -k vm1.sock vm1",
	}},
	Sections: []manual.Section{
		{Title: "FILES", Terms: [][2]string{
			{"/etc/sheepdog/sheep.conf", "names the nodes and the token's file; it is not read with --address or SHEEP_ADDRESS"},
			{defaultTab, "one line for each service sheep-nbd@NAME that needs options: NAME VDI OPTION..."},
			{socketDir + "/NAME.sock", "where sheep-nbd@NAME serves the VDI NAME if the table has no line for it"},
		}},
		{Title: "SEE ALSO", Terms: [][2]string{{"sheep(8)", "runs nodes and manages VDIs"}}},
	},
}

// completions say what shells offer for the argument and for the values of flags.
var completions = complete.Sources{
	"NAME":         complete.Exports,
	"--socket":     complete.Files,
	"--key-file":   complete.Files,
	"--token-file": complete.Files,
	"--pid-file":   complete.Files,
	"--connect":    complete.Files,
	"--disconnect": complete.Files,
	"--tab":        complete.VDIs,
	"--tab-file":   complete.Files,
	"--tls":        complete.OneOf("off", "allow", "require"),
	"--offline":    complete.Dirs,
	"--tls-dir":    complete.Dirs,
	"--tls-access": complete.Files,
	"--log-level":  complete.OneOf("debug", "info", "warn", "error"),
	"--block-size": complete.OneOf("512", "1024", "2048", "4096"),
}
