package state

import (
	"cmp"
	"fmt"
	"slices"
)

// An older copy misses what the collector does while it is away. It keeps the layer of a deleted
// snapshot apart, although the other copies have merged it and the directory has forgotten it:
//
//	the directory       b ◀── work          a was merged into b
//	the older copy      a ◀── b
//
// So the map remembers such layers for as long as an older copy may have them. A force puts them
// back into the directory as deleted VDIs. Readers see through them from the first request on, and
// the collector merges them again (H7).

// MergedLayer is a collected VDI that an older copy may still have.
type MergedLayer struct {
	Vid  uint32 `json:"vid"` // it is not given out again meanwhile
	Gen  uint64 `json:"gen"`
	Into uint32 `json:"into"` // the VDI in the directory through which all its readers see it
}

func (m *Map) mergedAt(vid uint32) (int, bool) {
	return slices.BinarySearchFunc(m.Merged, vid, func(l MergedLayer, vid uint32) int { return cmp.Compare(l.Vid, vid) })
}

// reach is the highest generation of which an older copy may have a layer.
func (m *Map) reach() (gen uint64) {
	for _, g := range m.Groups {
		for _, c := range g.Old {
			if !m.Nodes[c.Node].Removed {
				gen = max(gen, c.Index, c.Reach)
			}
		}
	}
	for _, n := range m.Nodes {
		if n.Unchecked != nil {
			gen = max(gen, n.Unchecked.Reach)
		}
	}
	return gen
}

// rememberMerged is called before a collected VDI leaves the directory.
func (e *edit) rememberMerged(v *VDI) {
	held := v.Gen <= e.m.reach()
	if !held && !slices.ContainsFunc(e.m.Merged, func(l MergedLayer) bool { return l.Into == v.Vid }) {
		return
	}
	heir := uint32(0)
	for _, vid := range e.m.dir.children(v.Vid) {
		if !e.m.VDI(vid).Dead() || e.m.living(vid) {
			heir = vid
		}
	}
	list := slices.Clone(e.m.Merged)
	if at, _ := e.m.mergedAt(v.Vid); held {
		list = slices.Insert(list, at, MergedLayer{v.Vid, v.Gen, v.Vid})
	}
	for i := range list {
		if list[i].Into == v.Vid {
			list[i].Into = heir
		}
	}
	e.m.Merged = list
	e.dropMerged(func(l MergedLayer) bool { return l.Into == 0 }) // without a reader it is an orphan
}

func (e *edit) dropMerged(goes func(MergedLayer) bool) {
	if !slices.ContainsFunc(e.m.Merged, goes) {
		return
	}
	if e.m.Merged = slices.DeleteFunc(slices.Clone(e.m.Merged), goes); len(e.m.Merged) == 0 {
		e.m.Merged = nil
	}
}

// followOldCopies keeps the merged layers that older copies may have, and no others.
func (e *edit) followOldCopies() {
	for id, was := range e.old.Nodes {
		if was.Up && !e.m.Nodes[id].Up {
			e.extendReach(was.ID)
		}
	}
	e.forgetChecked()
	if len(e.m.Merged) > 0 {
		reach := e.m.reach()
		e.dropMerged(func(l MergedLayer) bool { return l.Gen > reach })
	}
}

// extendReach is for a node that goes out of service. A resync may have brought newer layers to its
// older copies.
func (e *edit) extendReach(id NodeID) {
	for i, g := range e.m.Groups {
		if c := g.oldOf(id); c != nil && c.Index != 0 && c.Index != e.index {
			g = e.group(i)
			g.Old = slices.Clone(g.Old)
			g.oldOf(id).Reach = e.index
		}
	}
}

// collectAgain voids the collector's work in the pools of groups that were set back. Deleted VDIs
// become released bases, for which earlier reports do not count.
func (e *edit) collectAgain(back Setbacks) {
	inPools := func(v *VDI) bool { return back.inPools(e.m.PoolsOf(v)) }
	reportable := map[*VDI]bool{}
	for _, s := range e.m.CollectSteps() {
		reportable[s.VDI] = true
	}
	for _, was := range e.m.Deleted() {
		if !inPools(was) || !was.kept() && !reportable[was] && len(was.Collected) == 0 {
			continue
		}
		v := e.vdi(was.Vid)
		if v.Collected, v.Base = nil, (&Base{}); !was.kept() {
			v.Base = &Base{Released: e.index, Revived: was.revived()}
		}
		e.putVDI(v)
	}
	due := func(l MergedLayer) bool { return inPools(e.m.VDI(l.Into)) }
	// The oldest comes first, so each layer goes right beneath its heir.
	for _, l := range slices.SortedFunc(slices.Values(e.m.Merged), func(a, b MergedLayer) int { return cmp.Compare(a.Gen, b.Gen) }) {
		if !due(l) {
			continue
		}
		heir := e.vdi(l.Into)
		v := &VDI{Vid: l.Vid, Gen: l.Gen, Name: heir.Name, State: Deleted, Size: heir.Size, Parent: heir.Parent, Root: heir.Root,
			RootGen: heir.RootGen, Disk: heir.Disk, Pool: heir.Pool, Created: e.now, Encryption: heir.Encryption,
			Base: &Base{Released: e.index, Revived: true}}
		heir.Parent = v.Vid
		e.putVDI(v, heir)
	}
	e.dropMerged(due)
}

func (v *VDI) revived() bool { return v != nil && v.Base != nil && v.Base.Revived }

func (m *Map) checkMerged() error {
	for i, l := range m.Merged {
		heir := m.VDI(l.Into)
		if l.Vid == 0 || l.Vid > MaxVid || i > 0 && m.Merged[i-1].Vid >= l.Vid || m.VDI(l.Vid) != nil || heir == nil || heir.Gen <= l.Gen {
			return fmt.Errorf("layer %06x cannot have been merged into %06x", l.Vid, l.Into)
		}
		if p := m.VDI(heir.Parent); p != nil && p.Gen >= l.Gen {
			return fmt.Errorf("merged layer %06x is older than %06x beneath it", l.Vid, p.Vid)
		}
	}
	return nil
}
