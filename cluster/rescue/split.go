package rescue

import (
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Split says that nodes were rescued although the old cluster still had its quorum. Both sides
// continue until an administrator gives one up.
type Split struct {
	Time   time.Time `json:"time" description:"of the rescue"`
	Others []string  `json:"others" description:"addresses of the other side's nodes that answer"`
	// Successor is what this node would join. It is nil on the rescued side.
	Successor *Successor `json:"successor,omitempty" description:"the rescued cluster; absent if this node is part of it"`
}

// Undo says what it costs to return a rescued node to the old cluster.
type Undo struct {
	Cluster string    `json:"cluster" description:"the identity of the old cluster"`
	Addr    string    `json:"addr" description:"of a node that serves in it"`
	Time    time.Time `json:"time" description:"of the rescue"`
	Changed int       `json:"changed" description:"groups whose copies on this node have changed since, and are deleted"`
	VDIs    []string  `json:"vdis" description:"VDIs that were created since, or have changed on this node"`
}

// HasOutlived reports whether the node has decided to continue in spite of a rescue.
func (r *Report) HasOutlived(rescuedAt time.Time) bool {
	return slices.ContainsFunc(r.Outlived, rescuedAt.Equal)
}

// Needed lists the groups that no node serves, and of which a node has a current copy.
func Needed(m *state.Map, id state.NodeID) (list []state.GroupID) {
	for _, g := range m.Groups {
		waits := g.Primary.Node == state.NoNode || g.Lost()
		if waits && slices.ContainsFunc(g.InSync, func(b state.Member) bool { return b.Node == id }) {
			list = append(list, g.ID)
		}
	}
	return list
}
