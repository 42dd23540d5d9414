package place

import "slices"

// Rules judges single moves by the rules that Assign keeps.
type Rules[ID ~uint32] struct {
	zones   map[ID]int // of the nodes that may hold groups
	perZone int
}

// NewRules makes the rules for groups with so many copies on these nodes.
func NewRules[ID ~uint32](nodes []Node[ID], copies int) *Rules[ID] {
	p := newPlan(nodes, copies, 0)
	r := &Rules[ID]{zones: make(map[ID]int, len(p.nodes)), perZone: p.spread.perZone}
	for _, n := range p.nodes {
		r.zones[ID(n.id)] = n.zone
	}
	return r
}

// PerZone is the most nodes of one zone that a group has.
func (r *Rules[ID]) PerZone() int { return r.perZone }

// Allow reports whether node to may take the place of node from in a group's set.
func (r *Rules[ID]) Allow(set []ID, from, to ID) bool {
	zone, ok := r.zones[to]
	if !ok || slices.Contains(set, to) || !slices.Contains(set, from) {
		return false
	}
	same := 0
	for _, id := range set {
		if z, ok := r.zones[id]; ok && id != from && z == zone {
			same++
		}
	}
	return same < r.perZone
}
