package state

import "github.com/sheepdog-go/sheepdog/cluster/place"

// CapacityGain estimates how many bytes the default pool holds before the first node is full: now,
// and with the placement ByCapacity. movedPercent is the part of its copies that the change moves.
func (m *Map) CapacityGain() (now, byCapacity uint64, movedPercent int) {
	p := m.Pools[m.DefaultPool]
	held := map[NodeID]int{}
	for _, g := range m.PoolGroups(p.ID) {
		for _, id := range g.Target {
			held[id]++
		}
	}
	holds := func(groups map[NodeID]int) (bytes uint64) {
		for id, count := range groups {
			if size := m.Nodes[id].Capacity(p.Class); count > 0 && size > 0 {
				if limit := size / uint64(count) * uint64(p.PGs); bytes == 0 || limit < bytes {
					bytes = limit
				}
			}
		}
		return bytes
	}
	quotas := place.Quotas(m.weightsByCapacity(p.Class), p.PGs, p.Copies)
	moved, all := 0, 0
	for id, quota := range quotas {
		moved, all = moved+max(0, quota-held[id]), all+quota
	}
	return holds(held), holds(quotas), (100*moved + all/2) / max(all, 1)
}
