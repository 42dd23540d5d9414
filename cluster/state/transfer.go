package state

import (
	"cmp"
	"fmt"
	"slices"
)

// Transfer is a family on its way to a pool with another layout (R25).
// Both pools have equally many groups, so the objects of group i of one pool belong to group i of
// the other. Each such pair takes two steps, independently of the other pairs:
//
//	From is the home ──(To has a durable copy)──▶ Switched ──(From holds nothing)──▶ Freed
//
// The family's VDIs name From as their pool until all pairs are freed.
type Transfer struct {
	ID       uint64 `json:"id"` // map index at which it began or turned back
	Root     uint32 `json:"root"`
	From     uint16 `json:"from"`
	To       uint16 `json:"to"`
	Switched Marks  `json:"switched"`
	Freed    Marks  `json:"freed"`
}

// Marks has a bit for each group of a pool, by index.
type Marks []byte

func newMarks(groups int) Marks { return make(Marks, (groups+7)/8) }

// Has says whether a group is marked.
func (k Marks) Has(i int) bool { return k[i/8]>>(i%8)&1 != 0 }

// Count is the number of marked groups.
func (k Marks) Count() int { return popcount(k) }

func (k Marks) set(i int) { k[i/8] |= 1 << (i % 8) }

// AlterCopy gives the family of a disk another number of copies, code or class.
type AlterCopy struct {
	Name   string
	Copies int // 0, with a Class or a Code: unchanged
	// Class is empty if it does not change, and AnyClass for all drives.
	Class string `json:",omitempty" level:"3"`
	// Code is as in Layout.With.
	Code *Coding `json:",omitempty" level:"3"`
}

// DefaultCopies sets the copies, the code and the class that new disks get, as in AlterCopy.
type DefaultCopies struct {
	Copies int
	Class  string  `json:",omitempty" level:"3"`
	Code   *Coding `json:",omitempty" level:"3"`
}

// Transferred reports steps of transfers. A step that does not fit the map is left out, and will
// never fit a later map.
type Transferred struct{ Steps []TransferStep }

// TransferStep is the report of an old group's primary.
type TransferStep struct {
	Transfer uint64 // its ID
	Index    int    // of the two groups
	// Freed says that the old group holds nothing of the family. Otherwise the step asks for the
	// switch: the new group has a durable copy, which was made under these terms.
	Freed            bool
	FromTerm, ToTerm uint64
}

// TransferOf is the transfer of a family, nil if none is under way.
func (m *Map) TransferOf(root uint32) *Transfer {
	for _, t := range m.Transfers {
		if t.Root == root {
			return t
		}
	}
	return nil
}

// Home is the group that serves a VDI's objects, among the groups with this index.
func (m *Map) Home(v *VDI, index int) GroupID {
	if t := m.TransferOf(v.Root); t != nil && index < m.Pools[t.To].PGs && t.Switched.Has(index) {
		return NewGroupID(t.To, index)
	}
	return NewGroupID(v.Pool, index)
}

// PoolsOf are the pools that hold a VDI: its own, and during a transfer the next one.
func (m *Map) PoolsOf(v *VDI) []uint16 {
	if t := m.TransferOf(v.Root); t != nil {
		return []uint16{t.From, t.To}
	}
	return []uint16{v.Pool}
}

// GroupsOf are the groups of PoolsOf. Not to be changed.
func (m *Map) GroupsOf(v *VDI) []*Group {
	if t := m.TransferOf(v.Root); t != nil {
		return slices.Concat(m.PoolGroups(t.From), m.PoolGroups(t.To))
	}
	return m.PoolGroups(v.Pool)
}

// CopiesOf is the number of copies that all objects of a VDI have at least. During a transfer that
// is the smaller of the two numbers.
func (m *Map) CopiesOf(v *VDI) int {
	copies := copiesMax
	for _, pool := range m.PoolsOf(v) {
		copies = min(copies, m.Pools[pool].Copies)
	}
	return copies
}

// MaySwitch says whether a new group has enough copies in sync to become the home (invariant 13).
func (m *Map) MaySwitch(t *Transfer, index int) bool {
	g, to := m.Group(NewGroupID(t.To, index)), m.Pools[t.To]
	need := max(to.MinCopies, min(to.Copies, m.Pools[t.From].Copies))
	for _, d := range m.Group(NewGroupID(t.From, index)).Differences { // lost blocks return only there
		if slices.ContainsFunc(d.Layers, func(l LostLayer) bool { return l.Root == t.Root }) {
			return false
		}
	}
	return m.hasPrimary(g) && m.intactIn(g) >= need
}

// poolWith finds or makes a pool with this layout and so many groups.
func (e *edit) poolWith(l Layout, groups int) (*Pool, *Error) {
	minCopies := 0
	for _, p := range e.m.LivePools() {
		if p.Layout() == l && p.PGs == groups {
			return p, nil
		} else if p.Copies == l.Copies && p.Layout() != l && minCopies == 0 {
			minCopies = p.MinCopies
		}
	}
	p, err := e.m.nextPool(l.Copies, minCopies, groups)
	if err == nil && l.Class != "" {
		err = asError(CheckClassName(l.Class))
	}
	if err == nil {
		err = asError(l.Check())
	}
	if err == nil && l.Code.Encodes() && !e.m.AtLevel(3) {
		err = errCodeLevel(e.m.Level())
	}
	if err != nil {
		return nil, err
	}
	p.Class, p.Code = l.Class, l.Code
	return p, e.fillPool(p)
}

// Destination is the pool that a VDI is in when its transfer has ended, if one is under way.
func (m *Map) Destination(v *VDI) *Pool {
	if t := m.TransferOf(v.Root); t != nil {
		return m.Pools[t.To]
	}
	return m.Pools[v.Pool]
}

func (e *edit) defaultCopies(c *DefaultCopies) *Error {
	old := e.m.Pools[e.m.DefaultPool]
	p, err := e.poolWith(old.Layout().changed(c.Copies, c.Code, c.Class), old.PGs)
	if err == nil {
		e.m.DefaultPool = p.ID
	}
	return err
}

// alterCopy begins a transfer, or turns one back.
func (e *edit) alterCopy(c *AlterCopy) *Error {
	v := e.m.Working(c.Name)
	if v == nil {
		return refuse(Missing, textNoVDI)
	}
	e.res.Vid = v.Vid
	from, next, t := e.m.Pools[v.Pool], e.m.Destination(v), e.m.TransferOf(v.Root)
	l := next.Layout().changed(c.Copies, c.Code, c.Class)
	switch {
	case l == next.Layout():
		return nil
	case t != nil && l == from.Layout():
		e.turnBack(t)
		return nil
	case t != nil && (from.Code.Encodes() || next.Code.Encodes()) && from.Class == next.Class:
		return refuse(Busy, "%s is going from %s to %s: wait for that, or go back to %[2]s first", c.Name, from.Layout().Redundancy(), next.Layout().Redundancy())
	case t != nil && from.Class != next.Class:
		return refuse(Busy, "%s is going to class %s: wait for that, or go back to %s and class %s first",
			c.Name, cmp.Or(next.Class, AnyClass), from.Layout().Redundancy(), cmp.Or(from.Class, AnyClass))
	case t != nil:
		return refuse(Busy, "%s is going from %d to %d copies: wait for that, or go back to %[2]d first", c.Name, from.Copies, next.Copies)
	}
	if err := e.m.checkUnfilled(v); err != nil {
		return err
	}
	to, err := e.poolWith(l, from.PGs)
	if err != nil {
		return err
	}
	e.putTransfer(v.Root, &Transfer{ID: e.index, Root: v.Root, From: from.ID, To: to.ID, Switched: newMarks(to.PGs), Freed: newMarks(to.PGs)})
	return nil
}

// turnBack replaces a transfer by the opposite one. Every object keeps its present home.
func (e *edit) turnBack(t *Transfer) {
	groups := e.m.Pools[t.To].PGs
	back := &Transfer{ID: e.index, Root: t.Root, From: t.To, To: t.From, Switched: newMarks(groups), Freed: newMarks(groups)}
	for i := range groups {
		if !t.Switched.Has(i) {
			back.Switched.set(i)
		}
	}
	e.putTransfer(t.Root, back)
	e.setPool(t.Root, back.From)
}

// putTransfer replaces the transfer of a family; nil ends it.
func (e *edit) putTransfer(root uint32, t *Transfer) {
	var list []*Transfer
	for _, other := range e.m.Transfers {
		if other.Root != root {
			list = append(list, other)
		}
	}
	if t != nil {
		list = append(list, t)
	}
	e.m.Transfers = list
}

func (e *edit) setPool(root uint32, pool uint16) {
	var family []*VDI
	for _, v := range e.m.VDIs {
		if v.Root == root {
			v = e.vdi(v.Vid)
			v.Pool, v.Arrived = pool, e.stamp()
			family = append(family, v)
		}
	}
	e.putVDI(family...)
}

func (e *edit) transferred(c *Transferred) *Error {
	for _, s := range c.Steps {
		if i := slices.IndexFunc(e.m.Transfers, func(t *Transfer) bool { return t.ID == s.Transfer }); i >= 0 {
			e.transferStep(*e.m.Transfers[i], s)
		}
	}
	return nil
}

// transferStep applies one step to t, which is a copy.
func (e *edit) transferStep(t Transfer, s TransferStep) {
	groups := e.m.Pools[t.To].PGs
	if s.Index < 0 || s.Index >= groups || s.Freed != t.Switched.Has(s.Index) {
		return
	}
	from, to := e.m.starts[t.From]+s.Index, e.m.starts[t.To]+s.Index
	switch {
	case s.Freed:
		t.Freed = slices.Clone(t.Freed)
		t.Freed.set(s.Index)
	case e.m.Groups[from].Term == s.FromTerm && e.m.Groups[to].Term == s.ToTerm && e.m.MaySwitch(&t, s.Index):
		t.Switched = slices.Clone(t.Switched)
		t.Switched.set(s.Index)
		// A new term keeps late requests out of the old group, even if the family returns there.
		e.group(from)
		e.raised = append(e.raised, from)
	default:
		return
	}
	if t.Freed.Count() < groups {
		e.putTransfer(t.Root, &t)
		return
	}
	e.putTransfer(t.Root, nil)
	e.setPool(t.Root, t.To)
}

func (m *Map) checkTransfers() error {
	if m.DefaultPool != 0 && m.Pool(m.DefaultPool) == nil {
		return fmt.Errorf("the default pool %d is missing", m.DefaultPool)
	}
	for i, t := range m.Transfers {
		if t == nil || m.TransferOf(t.Root) != t {
			return fmt.Errorf("transfer %d is missing, or there twice", i)
		}
		from, to := m.Pool(t.From), m.Pool(t.To)
		if from == nil || to == nil || from == to || from.PGs != to.PGs || len(t.Switched) != (to.PGs+7)/8 || len(t.Freed) != len(t.Switched) {
			return fmt.Errorf("transfer %d does not fit pools %d and %d", i, t.From, t.To)
		}
	}
	for _, v := range m.VDIs {
		if t := m.TransferOf(v.Root); t != nil && t.From != v.Pool {
			return fmt.Errorf("VDI %06x is in pool %d, its transfer begins in pool %d", v.Vid, v.Pool, t.From)
		}
	}
	return nil
}
