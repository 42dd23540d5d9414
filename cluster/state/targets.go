package state

import (
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/place"
)

const (
	copiesMax  = 31
	pgsMax     = 1 << 16 // a group's index has 16 bits
	pgsDefault = 2048
	poolsMax   = 64
)

// stores says whether groups are given to a node.
func (n *Node) stores() bool { return n.VNodes > 0 && !n.Out && !n.Draining && !n.Removed }

// retarget recomputes which nodes should hold which group, with as little movement as possible.
// Sets and primaries stay as they are: primaries bring the new targets in, and then let the old
// ones go.
//
// From level 3 on it keeps the balancer's moves, except in the pools that are named.
func (e *edit) retarget(exact ...*Pool) {
	for _, p := range e.m.LivePools() {
		weights := e.m.Weights(p.Class)
		if len(weights) == 0 {
			continue
		}
		first := e.m.starts[p.ID]
		prev := make([][]NodeID, p.PGs)
		for i := range prev {
			prev[i] = e.m.Groups[first+i].Target
		}
		all := !e.m.AtLevel(3) || slices.Contains(exact, p)
		anew := func(id NodeID) bool { return all || e.sharesAnew(id, p.Class) }
		for i, target := range place.Adjust(prev, weights, p.Copies, anew) {
			if e.m.AtLevel(2) {
				target = e.withDrained(e.m.Groups[first+i], target, p)
			}
			if !slices.Equal(target, prev[i]) {
				e.group(first + i).Target = target
			}
		}
		if p.Code.Encodes() {
			e.planHolders(p, weights, anew)
		}
	}
}

// withDrained has draining nodes keep the copies that no other node can take. They are the last
// targets, until there is another node or they are removed. The same holds for nodes that have no
// drive of the pool's class any more.
func (e *edit) withDrained(g *Group, target []NodeID, p *Pool) []NodeID {
	stay := func(id NodeID) {
		n := e.m.Nodes[id]
		leaves := n.Draining && !n.Removed || n.stores() && !n.HasClass(p.Class)
		if len(target) < p.Copies && leaves && !slices.Contains(target, id) {
			target = append(slices.Clip(target), id)
		}
	}
	for _, b := range g.InSync {
		if e.m.Intact(b) {
			stay(b.Node)
		}
	}
	for _, id := range g.Target {
		stay(id)
	}
	return target
}

// format makes the cluster.
func (e *edit) format(c *Format) *Error {
	if e.m.Formatted() && !c.Force {
		return refuse(Formatted, "the cluster is formatted already (formatting again destroys every VDI)")
	}
	if err := e.m.checkNoneProtected(); err != nil {
		return err
	}
	if c.Cluster == "" || len(c.Cluster) > wordBytesMax || c.Cluster == e.m.Cluster {
		return refuse(Invalid, "format: a new cluster needs an identity of its own")
	}
	p, err := c.pool()
	if err != nil {
		return err
	}
	if level := max(c.Level, e.m.Level()); p.Code.Encodes() && level < 3 {
		return errCodeLevel(level)
	}
	if c.Level > levelMax {
		return refuse(Invalid, "format: there is no level %d", c.Level)
	}
	for _, g := range e.m.Groups {
		e.m.FirstTerm = max(e.m.FirstTerm, g.Term+1)
	}
	m := e.m
	m.Cluster, m.Created = c.Cluster, e.now
	if c.Level > m.Level() {
		m.Raised = c.Level
	}
	if m.AtLevel(3) {
		m.Settings.Placement = ByCapacity
	}
	m.Pools, m.Groups, m.VDIs, m.Sessions, m.ShutDown = nil, nil, nil, nil, false
	m.starts, m.dir = []int{0}, newIndex()
	m.Epochs, m.Transfers, m.DefaultPool, m.SpaceHistory = nil, nil, 0, nil
	m.Mirrors, m.BackupTargets, m.Exports, m.Acknowledgements = nil, nil, nil, nil
	m.ShortNodes = nil
	e.nodesMoved = true
	if c.Secure != nil {
		if err := e.found(c.Secure, RequireTLS); err != nil {
			return err
		}
	}
	return e.fillPool(p)
}

func newPool(id, copies, minCopies, pgs int) (*Pool, *Error) {
	if pgs == 0 {
		pgs = pgsDefault
	}
	if minCopies == 0 {
		minCopies = DefaultMinCopies(copies)
	}
	switch {
	case id >= poolsMax:
		return nil, refuse(Invalid, "there are %d pools, more are not possible", id)
	case copies < 1 || copies > copiesMax:
		return nil, refuse(Invalid, "Invalid copies %d: allowed are 1 to %d", copies, copiesMax)
	case minCopies < 1 || minCopies > copies:
		return nil, refuse(Invalid, "Invalid min-copies %d: allowed are 1 to %d copies", minCopies, copies)
	case pgs < 1 || pgs > pgsMax || pgs&(pgs-1) != 0:
		return nil, refuse(Invalid, "Invalid number of placement groups %d: it must be a power of two, at most %d", pgs, pgsMax)
	}
	return &Pool{ID: uint16(id), Copies: copies, MinCopies: minCopies, PGs: pgs}, nil
}

// addPool makes groups for another redundancy.
func (e *edit) addPool(c *AddPool) *Error {
	pgs := c.PGs
	if pgs == 0 {
		pgs = e.m.Pools[e.m.DefaultPool].PGs
	}
	p, err := e.m.nextPool(c.Copies, c.MinCopies, pgs)
	if err != nil {
		return err
	}
	if e.m.poolFor(p.Layout(), p.MinCopies) != nil {
		return refuse(Exists, "there is a pool with %d copies and min-copies %d", p.Copies, p.MinCopies)
	}
	return e.fillPool(p)
}

// poolFor is the first pool with this layout; minCopies 0 takes any.
func (m *Map) poolFor(l Layout, minCopies int) *Pool {
	for _, p := range m.LivePools() {
		if p.Layout() == l && (minCopies == 0 || p.MinCopies == minCopies) {
			return p
		}
	}
	return nil
}

// fillPool adds a pool and its groups. Empty groups are in sync wherever they are. Nodes that are
// down get theirs later, by resync. Except at format, nodes that have not been in service yet count
// as down: if one never comes, no other node would take its place.
func (e *edit) fillPool(p *Pool) *Error {
	first := p.ID == 0
	here := e.m.weights(p.Class, e.m.Settings.Placement == ByCapacity, func(n *Node) bool { return n.stores() && (n.Up || first && !n.Ended) })
	if err := p.enoughNodes(len(here), first && e.m.Trust != nil); err != nil {
		return err
	}
	m := e.m
	groups := slices.Grow(slices.Clone(m.Groups), p.PGs)
	for i, target := range place.Assign(make([][]NodeID, p.PGs), here, p.Copies) {
		g := &Group{ID: NewGroupID(p.ID, i), Term: m.FirstTerm, Granted: m.FirstTerm, Target: target}
		if m.AtLevel(7) && m.FirstTerm > 1 { // a group of this number may have existed before
			g.SetBack = m.FirstTerm
		}
		for _, id := range target {
			g.InSync = append(g.InSync, m.Current(id))
		}
		g.Primary = g.InSync[0]
		groups = append(groups, g)
	}
	m.Groups, e.ownGroups = groups, true
	m.Pools = append(slices.Clip(slices.Clone(m.Pools)), p)
	m.starts = append(slices.Clip(slices.Clone(m.starts)), len(groups))
	e.retarget(p)
	return nil
}
