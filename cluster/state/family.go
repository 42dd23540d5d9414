package state

import (
	"io"
	"slices"
)

// Family is the map with fewer VDIs: those that a name means, what deleted disks of that name left,
// and the ancestors and descendants of all these. So a question about one disk needs no map of a
// million. If the name means nothing, no VDI is left.
func (m *Map) Family(name string) *Map {
	roots := map[uint32]bool{}
	for _, v := range m.VDIs {
		if v.State == Deleted {
			continue
		}
		if disk, ok := CutOutlived(v.Name); v.Name == name || ok && disk == name {
			roots[v.Root] = true
		}
	}
	next := *m
	next.VDIs, next.Sessions, next.Merged = nil, nil, nil
	for _, v := range m.VDIs {
		if roots[v.Root] {
			next.VDIs = append(next.VDIs, v)
		}
	}
	for _, s := range m.Sessions {
		if v := m.VDI(s.Vid); v != nil && roots[v.Root] {
			next.Sessions = append(next.Sessions, s)
		}
	}
	next.Exports = m.exportsOf(next.VDIs)
	return next.indexed()
}

// FamilyGroups lists the groups that can hold objects of a small family. It returns nil for a
// family that may use every group, and for one that is moving to another pool.
func (m *Map) FamilyGroups(root uint32) (list []uint32) {
	var largest *VDI
	for _, v := range m.VDIs {
		if v.Root == root && (largest == nil || v.Size > largest.Size) {
			largest = v
		}
	}
	if largest == nil || m.TransferOf(root) != nil {
		return nil
	}
	objects := (largest.Size + objectBytes - 1) / objectBytes
	if objects > 2*uint64(m.Pool(largest.Pool).PGs) {
		return nil
	}
	for index := range uint32(objects) {
		list = append(list, uint32(m.GroupFor(largest, index)))
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// Brief is the map without its two large parts that operations on VDIs do not need: the outcomes of
// recent commands, and the groups. The groups stay while one of them has no primary, because the
// usage that nodes report is then incomplete. Commands cannot be applied to a brief map.
func (m *Map) Brief() *Map {
	next := *m
	next.Recent = recent{}
	if !slices.ContainsFunc(m.Groups, func(g *Group) bool { return g.Primary.Node == NoNode }) {
		next.Groups = nil
	}
	return &next
}

// ReadBrief is ReadMap for a map that may be brief.
func ReadBrief(r io.Reader) (*Map, error) { return readMap(r, true) }
