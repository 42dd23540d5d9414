package state

import (
	"cmp"
	"math/bits"
	"slices"
)

// CollectStep is what every group has to do to get rid of one deleted VDI.
type CollectStep struct {
	VDI  *VDI
	Into *VDI // gets the VDI's blocks that it lacks; nil: nobody needs them
}

// CollectSteps are what a group has to do to get rid of all deleted VDIs, in this order. VDIs on
// which several others stand have to stay, and have no step. Nor has a base (bases.go), a family
// during its transfer, or a VDI beneath a fill, whose blocks would pass for filled ones (F6).
//
// A run of deleted VDIs is merged into the VDI above it that stays, from the top down:
//
//	a ◀── b† ◀── c† ◀── d     c into d, then b into d
//
// The order matters for each object alone. A group may do all steps in one go, and report the VDIs
// in any order. VDIs that stand on a deleted one may go, and none is added. So steps by a newer map
// may follow steps by an older one, never the other way round.
func (m *Map) CollectSteps() []CollectStep {
	dead := m.deadNewestFirst()
	heirs, disputed := m.heirsOf(dead, true), m.disputedFamilies()
	steps := make([]CollectStep, 0, len(dead))
	for _, v := range dead {
		if heir := heirs[v.Vid]; heir != v && m.TransferOf(v.Root) == nil && !disputed[v.Root] && (heir == nil || heir.Fill == nil) {
			steps = append(steps, CollectStep{v, heir})
		}
	}
	return steps
}

// deadNewestFirst is Deleted with children before their parents.
func (m *Map) deadNewestFirst() []*VDI {
	dead := m.Deleted()
	slices.SortFunc(dead, func(a, b *VDI) int { return cmp.Compare(b.Gen, a.Gen) })
	return dead
}

// heirsOf finds for each dead VDI the one that stays in its place: itself if several stand on it,
// nil if none does. With basesStay, a base stays too.
func (m *Map) heirsOf(deadNewestFirst []*VDI, basesStay bool) map[uint32]*VDI {
	heirs := make(map[uint32]*VDI, len(deadNewestFirst))
	for _, v := range deadNewestFirst {
		var heir *VDI
		for _, vid := range m.dir.children(v.Vid) {
			child := m.VDI(vid)
			if child.Dead() {
				child = heirs[vid]
			}
			if child != nil && heir != nil {
				heir = v
				break
			}
			heir = cmp.Or(heir, child)
		}
		if basesStay && v.kept() {
			heir = v
		}
		heirs[v.Vid] = heir
	}
	return heirs
}

// CollectedIn says whether a group has reported a deleted VDI collected.
func (m *Map) CollectedIn(v *VDI, group GroupID) bool { return m.collectedIn(v, group) }

// plan says what one group may do about one deleted VDI. A collector's report is checked by it.
type plan struct {
	Do      planKind
	Into    uint32 // planMerge: the heir, and its generation
	IntoGen uint64
}

// planKind is the kind of a plan.
type planKind uint8

const (
	// planNone: the VDI is not deleted, or the group has reported it collected.
	planNone planKind = iota
	// planDrop: nothing living stands on it; its tables go.
	planDrop
	// planMerge: one heir stands on it; entries that the heir lacks move there, then its tables go.
	planMerge
	// planKeep: several heirs share it, or it is a base.
	planKeep
	// planWait: its one heir is itself being merged away; the group does that first, and then this
	// one.
	planWait
)

// collectPlan says what a group has to do about a vid before it may report it collected. It differs
// by group: a group that has merged an heir away goes on with the one above it, without waiting for
// the other groups.
//
// A group's collector must work on one vid of a family at a time, and ask again, under the newest
// map it has, before each order it gives: what stands on a deleted VDI can only become less, so a
// plan may turn from planKeep to planMerge to planDrop, never back.
func (m *Map) collectPlan(vid uint32, group GroupID) plan {
	v := m.VDI(vid)
	if v == nil || !v.Dead() || group.Pool() != v.Pool || m.collectedIn(v, group) {
		return plan{Do: planNone}
	}
	heir, n := m.heirs(vid, group)
	switch {
	case n > 1 || v.kept():
		return plan{Do: planKeep}
	case n == 0:
		return plan{Do: planDrop}
	}
	h := m.VDI(heir)
	if h.Fill != nil {
		return plan{Do: planKeep}
	}
	if h.Dead() && !h.kept() {
		if _, n := m.heirs(heir, group); n == 1 { // it will be merged away
			return plan{Do: planWait}
		}
	}
	return plan{Do: planMerge, Into: h.Vid, IntoGen: h.Gen}
}

// heirs counts the VDIs that stand on vid and are alive, or have living ones above them, and
// returns one of them. A VDI that the group has collected counts as gone: those above it stand on
// vid.
func (m *Map) heirs(vid uint32, group GroupID) (one uint32, n int) {
	todo := slices.Clone(m.dir.children(vid))
	for len(todo) > 0 && n < 2 {
		child := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		v := m.VDI(child)
		switch {
		case !v.Dead() || v.kept():
			one, n = child, n+1
		case m.collectedIn(v, group):
			todo = append(todo, m.dir.children(child)...)
		case m.living(child):
			one, n = child, n+1
		}
	}
	return one, n
}

// living says that something living stands on a vid.
func (m *Map) living(vid uint32) bool {
	todo := slices.Clone(m.dir.children(vid))
	for len(todo) > 0 {
		child := todo[len(todo)-1]
		if !m.VDI(child).Dead() {
			return true
		}
		todo = append(todo[:len(todo)-1], m.dir.children(child)...)
	}
	return false
}

func (m *Map) collectedIn(v *VDI, group GroupID) bool {
	i := group.Index()
	return i/8 < len(v.Collected) && v.Collected[i/8]>>(i%8)&1 != 0
}

// Deleted are the VDIs that wait for the collector, in the order of their vids.
func (m *Map) Deleted() []*VDI {
	var list []*VDI
	for _, v := range m.VDIs {
		if v.Dead() {
			list = append(list, v)
		}
	}
	return list
}

// collected notes that groups hold nothing of a deleted vid any more. When all groups have said so,
// the vid leaves the directory (R24).
func (e *edit) collected(c *Collected) *Error {
	if c.Bases != nil {
		return e.changeBases(c.Bases, c.Groups)
	}
	if len(c.Others) > 0 {
		return e.collectedAll(c)
	}
	v := e.m.VDI(c.Vid)
	if v == nil || v.Gen != c.Gen || !v.Dead() || !v.reportable(c.Index) || e.m.TransferOf(v.Root) != nil {
		return refuse(Stale, "%06x of generation %d is not waiting to be collected", c.Vid, c.Gen)
	}
	pgs := e.m.Pools[v.Pool].PGs
	done := make([]byte, (pgs+7)/8)
	copy(done, v.Collected)
	for _, g := range c.Groups {
		if g.Pool() != v.Pool || g.Index() >= pgs {
			return refuse(Invalid, "collected %06x: it has nothing in group %x", c.Vid, uint32(g))
		}
		if e.m.collectPlan(c.Vid, g).Do == planKeep {
			return refuse(Invalid, "collected %06x: others still read it", c.Vid)
		}
		done[g.Index()/8] |= 1 << (g.Index() % 8)
	}
	v = e.vdi(c.Vid)
	v.Collected = done
	e.putVDI(v)
	if popcount(done) == pgs {
		e.forget(v)
	}
	return nil
}

// collectedAll is collected for several VDIs.
func (e *edit) collectedAll(c *Collected) *Error {
	may := map[VidGen]*VDI{}
	for _, s := range e.m.CollectSteps() {
		may[VidGen{s.VDI.Vid, s.VDI.Gen}] = s.VDI
	}
	done := false
	for _, of := range append([]VidGen{{c.Vid, c.Gen}}, c.Others...) {
		v := may[of]
		if v == nil || !v.reportable(c.Index) {
			continue
		}
		delete(may, of)
		pgs := e.m.Pools[v.Pool].PGs
		marks := make([]byte, (pgs+7)/8)
		copy(marks, v.Collected)
		for _, g := range c.Groups {
			if g.Pool() != v.Pool || g.Index() >= pgs {
				return refuse(Invalid, "collected %06x: it has nothing in group %x", v.Vid, uint32(g))
			}
			marks[g.Index()/8] |= 1 << (g.Index() % 8)
		}
		v = e.vdi(v.Vid) // whose parent may have been forgotten just now
		v.Collected = marks
		e.putVDI(v)
		if popcount(marks) == pgs {
			e.forget(v)
		}
		done = true
	}
	if !done {
		return refuse(Stale, "none of %d VDIs is waiting to be collected", 1+len(c.Others))
	}
	return nil
}

// forget takes a collected VDI out of the directory. Its children get its parent.
func (e *edit) forget(v *VDI) {
	e.rememberMerged(v)
	for _, vid := range e.m.dir.children(v.Vid) {
		child := e.vdi(vid)
		child.Parent, child.Arrived = v.Parent, max(child.Arrived, v.Arrived)
		e.putVDI(child)
	}
	if p := e.m.VDI(v.Parent); p != nil && p.Next == v.Vid {
		p = e.vdi(p.Vid)
		p.Next = 0
		e.putVDI(p)
	}
	e.dropVDI(v.Vid)
}

func popcount(b []byte) int {
	n := 0
	for _, x := range b {
		n += bits.OnesCount8(x)
	}
	return n
}
