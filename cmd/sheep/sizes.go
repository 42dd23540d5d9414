package main

import (
	"slices"

	"github.com/sheepdog-go/sheepdog/internal/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// joinSizes makes one argument of a size that was typed as two words: 10 GiB.
func joinSizes(l *cmdline.Line) {
	for i := 0; i+1 < len(l.Args); i++ {
		name := cmdline.Name(l.Command, i)
		size := name == "SIZE" || name == "OFFSET" || name == "LENGTH" || l.Path == "cluster set" && name == "VALUE" ||
			l.Path == "vdi set" && name == "KEY"
		if size && units.IsUnit(l.Args[i+1]) {
			l.Args = slices.Replace(l.Args, i, i+2, l.Args[i]+" "+l.Args[i+1])
		}
	}
}
