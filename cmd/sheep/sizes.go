package main

import (
	"slices"
	"strconv"
	"strings"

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

// settingValue writes a speed such as "1,5 GiB" in bytes, which nodes of every release take. Other
// values stay as they are.
func settingValue(key, value string) string {
	speed := key == "bandwidth" || strings.HasSuffix(key, "-speed") || strings.HasSuffix(key, "-floor")
	n, err := units.ParseSize(value)
	if !speed || err != nil || !strings.ContainsAny(value, " ,.iIbB") {
		return value
	}
	return strconv.FormatUint(n, 10)
}
