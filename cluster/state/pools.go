package state

import (
	"errors"
	"math"
	"slices"
)

// A pool is removed when nothing refers to it any more (R31). Its groups leave the map. Its entry
// in Map.Pools stays as a stub, so that its number is never used again: a node that was down may
// still have copies of its groups, and a client may still have requests for them.

// RemovePool removes a pool that is not in use. The leader proposes it.
type RemovePool struct{ Pool uint16 }

// RemovedPool is what the map remembers of a removed pool.
type RemovedPool struct {
	// Resumes are the last values of Group.Resumes, by index; absent: all were 0. A client that was
	// cut off learns from them whether a group may have lost its unflushed writes (R17).
	Resumes []uint64 `json:"resumes,omitempty"`
}

// LivePools are the pools that were not removed.
func (m *Map) LivePools() []*Pool {
	return slices.DeleteFunc(slices.Clone(m.Pools), func(p *Pool) bool { return p.Removed != nil })
}

// UnusedPools are the pools that may be removed: no VDI is in them, not even one in the trash or
// one that is being freed, no transfer involves them, and new VDIs go elsewhere. From level 5 on, a
// purged VDI does not count if a group of its pool cannot free it. It needs the complete map, not a
// view or a family.
func (m *Map) UnusedPools() []*Pool {
	live := m.LivePools()
	if len(live) < 2 {
		return nil
	}
	used := make([]bool, len(m.Pools))
	used[m.DefaultPool] = true
	stuck := make([]bool, len(m.Pools))
	for _, p := range live {
		stuck[p.ID] = m.AtLevel(5) && slices.ContainsFunc(m.PoolGroups(p.ID), func(g *Group) bool { return !m.Spares(g) || m.Undecodable(g) })
	}
	for _, v := range m.VDIs {
		if stuck[v.Pool] && v.Dead() {
			continue
		}
		used[v.Pool] = true
	}
	for _, t := range m.Transfers {
		used[t.From], used[t.To] = true, true
	}
	return slices.DeleteFunc(live, func(p *Pool) bool { return used[p.ID] })
}

// GroupRemoved reports that a group belonged to a pool that was removed.
func (m *Map) GroupRemoved(id GroupID) bool {
	return int(id.Pool()) < len(m.Pools) && m.Pools[id.Pool()].Removed != nil
}

// ResumesOf is Group.Resumes, also of a group whose pool was removed.
func (m *Map) ResumesOf(id GroupID) uint64 {
	if g := m.Group(id); g != nil {
		return g.Resumes
	}
	if m.GroupRemoved(id) {
		if list := m.Pools[id.Pool()].Removed.Resumes; id.Index() < len(list) {
			return list[id.Index()]
		}
	}
	return 0
}

func (e *edit) removePool(c *RemovePool) *Error {
	m, p := e.m, e.m.Pool(c.Pool)
	if p == nil {
		return refuse(Missing, "there is no pool %d", c.Pool)
	}
	if !slices.Contains(m.UnusedPools(), p) {
		return refuse(Busy, "pool %d is in use", c.Pool)
	}
	for _, v := range m.deadNewestFirst() { // nodes delete their data with the pool's groups
		if v.Pool == p.ID {
			e.forget(m.VDI(v.Vid))
		}
	}
	removed := new(RemovedPool)
	if groups := m.PoolGroups(p.ID); slices.ContainsFunc(groups, func(g *Group) bool { return g.Resumes > 0 }) {
		for _, g := range groups {
			removed.Resumes = append(removed.Resumes, g.Resumes)
		}
	}
	for _, g := range m.PoolGroups(p.ID) { // a later format must still begin above these terms
		m.FirstTerm = max(m.FirstTerm, g.Term+1)
	}
	m.Groups = slices.Concat(m.Groups[:m.starts[p.ID]], m.Groups[m.starts[p.ID+1]:])
	m.Pools, m.starts = slices.Clone(m.Pools), slices.Clone(m.starts)
	m.Pools[p.ID] = &Pool{ID: p.ID, Removed: removed}
	for i := int(p.ID) + 1; i < len(m.starts); i++ {
		m.starts[i] -= p.PGs
	}
	return nil
}

// nextPool is newPool with the next number that was never used.
func (m *Map) nextPool(copies, minCopies, pgs int) (*Pool, *Error) {
	if len(m.Pools) >= math.MaxUint16 {
		return nil, refuse(Invalid, "the cluster has used all %d pool numbers", len(m.Pools))
	}
	p, err := newPool(len(m.LivePools()), copies, minCopies, pgs)
	if err == nil {
		p.ID = uint16(len(m.Pools))
	}
	return p, err
}

// checkRemoved validates the stub of a removed pool.
func (m *Map) checkRemoved(p *Pool) error {
	if *p != (Pool{ID: p.ID, Removed: p.Removed}) || p.ID == m.DefaultPool {
		return errors.New("it was removed, but has groups or is the default")
	}
	return nil
}
