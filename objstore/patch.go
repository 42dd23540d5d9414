package objstore

import "slices"

// patch is the difference between a table in its object's file and what the table is now
// (rule 25). The catalog holds it. A table takes three pages in a file of its own object, while the
// patches of all objects share the pages of one write.
type patch struct {
	chunk      int
	checkpoint uint64 // that wrote the table to which it applies
	version    Number
	cells      []patchCell
}

type patchCell struct {
	cell
	block uint16
}

const (
	// A table is written when it differs in more cells. That costs 3/16 of a page for each block.
	patchCellsMax = 16
	// patchesMax bounds the patches of an object, since each checkpoint of it repeats all of them.
	patchesMax = 8
	// Patches stay in memory. They may take this part of what the table cache may take.
	patchPart = 8
	patchCost = 96 // in memory, without the cells
)

// apply brings a table that was read from a chunk up to date.
func (a *annex) apply(v *table, stored tableKey) {
	if a == nil {
		return
	}
	for _, p := range a.patches {
		if p.chunk == v.chunk && p.checkpoint == stored.checkpoint {
			v.version = p.version
			for _, c := range p.cells {
				v.cells[c.block] = c.cell
				if v.stamps.at != nil {
					v.stamps.set(int(c.block), 1, p.version.LSN)
				}
			}
		}
	}
}

// choosePatches decides for each changed table whether it is patched or written. It returns the
// object's patches as of this checkpoint, and completes the snapshot's keys.
func (p *plan) choosePatches(c *checkpoint, buf *planBuffer) (patches []patch) {
	s, snap := c.s, p.snap
	for _, t := range snap.tables {
		snap.keys[t.at.chunk].checkpoint = c.number
	}
	if p.old != nil {
		for _, old := range p.old.patches {
			if old.chunk < len(snap.keys) && snap.keys[old.chunk].checkpoint == old.checkpoint && !p.changes(old.chunk) {
				patches = append(patches, old)
			}
		}
	}
	may := s.annexes.Load() && !snap.damaged
	for i := range snap.tables {
		t := &snap.tables[i]
		t.patched = false
		if !may || t.stored.vid == 0 || len(patches) >= patchesMax || p.movedOf(i) > patchCellsMax {
			continue
		}
		cells, ok := p.difference(t, buf)
		if ok && c.admitPatch(patchCost+int64(len(cells))*patchCellSize, p.old.patchBytes()) {
			patches = append(patches, patch{t.at.chunk, t.stored.checkpoint, t.version, cells})
			t.patched, snap.keys[t.at.chunk] = true, t.stored
		}
	}
	return patches
}

// admitPatch keeps the patches within their share of memory. replaced is what the object's patches
// took before.
func (c *checkpoint) admitPatch(cost, replaced int64) bool {
	growth := max(0, cost-replaced)
	if c.s.patchBytes.Load()+c.patchGrowth.Add(growth) <= max(c.s.tableCacheMax()/patchPart, tableCost) {
		return true
	}
	c.patchGrowth.Add(-growth)
	return false
}

func (p *plan) changes(chunk int) bool {
	return slices.ContainsFunc(p.snap.tables, func(t tableCopy) bool { return t.at.chunk == chunk })
}

// movedOf counts the blocks of one of the snapshot's tables that come from the journal.
func (p *plan) movedOf(table int) (n int) {
	for _, m := range p.moved {
		if m.table == table {
			n += len(m.from)
		}
	}
	return n
}

// difference compares a table with the one that counts in the file, which is usually in the page
// cache. ok is false if they differ too much, or if that one cannot be read.
func (p *plan) difference(t *tableCopy, buf *planBuffer) (cells []patchCell, ok bool) {
	b := buf.table[:stampsEnd]
	if _, err := p.file.f.ReadAt(b, int64(tableSlot(t.at.chunk, t.at.side^1))*BlockSize); err != nil {
		return nil, false
	}
	if !parseStored(b, &buf.cells, p.o.key, p.o.fileBirth(), t.at.chunk, t.stored) {
		return nil, false
	}
	stored := placeStamps(b, &buf.stamps)
	if t.stamps.at != nil && !t.patchKeepsStamps(stored, placeVersion(b)) {
		return nil, false
	}
	var found [patchCellsMax]patchCell
	n := 0
	for block := range t.cells {
		// A block that was replaced in its slot, by one with the same checksum, has the same cell.
		from, moved := t.stamps.moved(block)
		was, wasMoved := stored.moved(block)
		if t.cells[block] == buf.cells[block] && (t.stamps.at == nil || t.stamps.at[block] == stored.at[block] && from == was && moved == wasMoved) {
			continue
		}
		if n == patchCellsMax || moved { // a patch has no sources
			return nil, false
		}
		found[n] = patchCell{t.cells[block], uint16(block)}
		n++
	}
	return slices.Clone(found[:n]), true
}

// patchKeepsStamps reports whether a patch would tell the blocks' ages well enough (rule 34). It
// gives all its blocks the stamp of the newest. A copy that leaves the in-sync set begins a new
// term, so a patch within one term seldom mixes blocks that this copy has with later ones.
func (t *tableCopy) patchKeepsStamps(stored stamps, version Number) bool {
	return stored.at != nil && stored.shift == t.stamps.shift && stored.merged == t.stamps.merged && stored.traced == t.stamps.traced &&
		version.Term == t.version.Term
}
