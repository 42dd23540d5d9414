package manage

import (
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Location is what a node has of a group.
type Location struct {
	Drive   string // id; "": the node has not chosen one yet
	Bytes   uint64 // of its copy, without encoded blocks
	Encoded uint64 // the encoded blocks of its copy, as guests see them
	Shards  uint64
}

// SharesOf sums up a node's groups.
func SharesOf(m *state.Map, node state.NodeID, locate func(state.GroupID) Location) []Share {
	var list []Share
	self := m.Current(node)
	for _, g := range m.Groups {
		target, inSync := slices.Contains(g.Target, node), slices.Contains(g.InSync, self)
		holds := slices.Contains(g.PlannedHolders(), node)
		if !target && !inSync && !holds && !slices.Contains(g.Holders, node) {
			continue
		}
		at := locate(g.ID)
		drive, bytes := at.Drive, at.Bytes
		i := slices.IndexFunc(list, func(s Share) bool { return s.Drive == drive && s.Pool == g.ID.Pool() })
		if i < 0 {
			i, list = len(list), append(list, Share{Drive: drive, Pool: g.ID.Pool()})
		}
		if holds {
			list[i].Holds++
		}
		if slices.Contains(g.Holders, node) {
			list[i].Shards += at.Shards
		}
		switch s := &list[i]; {
		case !target && !inSync:
		case !target:
			s.Leaving++
		case !inSync:
			s.Groups, s.Coming, s.Arrived = s.Groups+1, s.Coming+1, s.Arrived+bytes
		default:
			s.Groups++
		}
		if g.Primary == self {
			list[i].Primary, list[i].Encoded = list[i].Primary+bytes, list[i].Encoded+at.Encoded
		}
	}
	return list
}
