package daemon

import (
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/node"
)

// metadataOf is nil for a node whose metadata was never damaged.
func metadataOf(m node.Metadata) *manage.Metadata {
	a := &manage.Metadata{Fetching: m.Fetching, Damage: m.Damage, Different: m.Different, Outvoted: m.Outvoted,
		FileFaults: m.Files, MapFaults: m.Maps, LastFault: m.Last}
	if m.LastAt != 0 {
		a.LastFaultAt = time.Unix(m.LastAt, 0).UTC()
	} else if a.Repaired() {
		return nil
	}
	return a
}
