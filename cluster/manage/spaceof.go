package manage

import (
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// SpaceOf computes the space of all pools from the complete map and the nodes' reports.
func SpaceOf(m *state.Map, nodes []Node, now time.Time) Space {
	return SpaceIn(m, health.SpaceOf(FactsOf(m, nodes, now)))
}

// SpaceIn is the health model's space in the form of the API.
func SpaceIn(m *state.Map, in health.Space) Space {
	s := Space{Pools: []PoolSpace{}, Rebuild: in.Rebuild}
	for _, id := range in.Silent {
		s.Silent = append(s.Silent, m.Node(id).Addr)
	}
	provisioned := map[uint16]uint64{}
	for _, v := range m.VDIs {
		if v.State == state.Working || v.State == state.Closing {
			provisioned[v.Pool] += v.Size
			s.Provisioned += v.Size
		}
	}
	for _, p := range in.Pools {
		ps := PoolSpace{Pool: p.ID, Copies: p.Copies, Class: p.Class, Default: p.ID == m.DefaultPool, Encoding: EncodingOf(p.Code),
			Available: p.Available, FromTrash: p.FromTrash, Used: p.Used, Stored: p.Stored, Provisioned: provisioned[p.ID], Limit: p.Limit, Forecast: p.Forecast}
		if ps.Default {
			s.Available, s.Pools = ps.Available, slices.Insert(s.Pools, 0, ps)
		} else {
			s.Pools = append(s.Pools, ps)
		}
	}
	for _, text := range in.Warnings() {
		s.Warnings = append(s.Warnings, text+". Add drives or nodes, or delete VDIs and snapshots.")
	}
	return s
}

// SelectedSpace is SpaceOf for a request. It plans a pool that does not exist on a copy of the map.
func SelectedSpace(m *state.Map, nodes []Node, now time.Time, r SpaceRequest) (Space, error) {
	if r == (SpaceRequest{}) {
		return SpaceOf(m, nodes, now), nil
	}
	code, err := CodingOf(r.Copies, r.Code, r.Compress)
	if err != nil {
		return Space{}, err
	}
	cmd := &state.Command{DefaultCopies: &state.DefaultCopies{Copies: r.Copies, Class: r.Class, Code: code}}
	planned, res := m.Apply(m.Index+1, cmd)
	if err := res.Err(); err != nil {
		return Space{}, err
	}
	if err := m.Admit(cmd); err != nil && m.Pool(planned.DefaultPool) == nil {
		return Space{}, err
	}
	in := health.SpaceOf(FactsOf(planned, nodes, now))
	in.Pools = slices.DeleteFunc(in.Pools, func(p health.PoolSpace) bool { return p.ID != planned.DefaultPool })
	s := SpaceIn(planned, in)
	s.Pools[0].Default = planned.DefaultPool == m.DefaultPool
	if m.Pool(planned.DefaultPool) == nil {
		s.Pools[0].Used, s.Pools[0].Stored = 0, 0
	}
	return s, nil
}

// Stored returns the bytes of VDIs with all their copies and shards, by the class of their pools.
func (s *Space) Stored() map[string]uint64 {
	stored := map[string]uint64{}
	for _, p := range s.Pools {
		stored[p.Class] += p.Stored
	}
	return stored
}

// Name tells the pool from others: "3 copies", or "3 copies on ssd".
func (p PoolSpace) Name() string {
	l := p.layout(p.Copies)
	l.Class = p.Class
	return health.PoolName(l)
}
