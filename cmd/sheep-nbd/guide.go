package main

import (
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/nbdtab"
)

// guide ends the manual page.
var guide = &cmdline.Guide{
	Sections: []cmdline.Section{
		{Title: "FILES", Terms: [][2]string{
			{"/etc/sheepdog/sheep.conf", "names the nodes and the token file, unless --address or SHEEP_ADDRESS is given, and the zone"},
			{nbdtab.File, "one line for each service sheep-nbd@NAME that needs options: NAME VDI OPTION..."},
			{nbdtab.SocketDir + "/NAME.sock", "where sheep-nbd@NAME serves the VDI NAME if the table has no line for it"},
		}},
		{Title: "SEE ALSO", Terms: [][2]string{{"sheep(8)", "runs nodes and manages VDIs"}}},
	},
}
