package world

import (
	"slices"

	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
)

// Witnesses is an Options.Setup that has these hosts vote and store nothing. A test needs that to
// keep a group below min-copies: a spare node would get an urgent rebuild.
func Witnesses(hosts ...string) func(*Machine, *daemon.Options) {
	return func(m *Machine, o *daemon.Options) {
		if slices.Contains(hosts, m.Host) {
			o.Node.VNodes = 0
		}
	}
}
