package state

import "maps"

// Writes bypass raft, so a node's image from an hour ago may have the same map and the same
// incarnation as the node. Each node therefore keeps a write count, which it raises durably when it
// has stored writes. The leader copies the counts into the map. A directory with a lower count than
// the map's is an old image (docs/design/lineage.md).

// CountWrites records the write counts that nodes have reported.
type CountWrites struct {
	Counts map[NodeID]uint64
}

func (e *edit) countWrites(c *CountWrites) *Error {
	counts := map[NodeID]uint64{}
	for _, n := range e.m.Nodes {
		if count := max(e.m.WriteCounts[n.ID], c.Counts[n.ID]); count > 0 && !n.Removed {
			counts[n.ID] = count
		}
	}
	if maps.Equal(counts, e.m.WriteCounts) {
		return refuse(Stale, "these write counts are recorded already")
	}
	if e.m.WriteCounts = counts; len(counts) == 0 {
		e.m.WriteCounts = nil
	}
	return nil
}
