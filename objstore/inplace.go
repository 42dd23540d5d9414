package objstore

import (
	"cmp"
	"slices"
)

// A checkpoint writes a block that a small write has replaced to the slot that it had before
// (rule 26). So small overwrites scatter nothing, and the file system allocates nothing for them.
//
// Until the checkpoint is committed, the table that counts names that slot with the old checksum.
// That is safe once the write's record is durable: every replay then takes the block from the
// journal.

// syncForInPlace makes the records before the cut durable, if the checkpoint may write in place.
func (c *checkpoint) syncForInPlace() error {
	s := c.s
	c.inPlace = s.annexes.Load() && s.disk.phase.Load() != diskSettling && s.space.unplaced.Load() > 0
	if !c.inPlace {
		return nil
	}
	return s.syncNow()
}

// reuseSlots gives the journaled blocks of one of the snapshot's tables their old slots. Holds the
// group's mutex.
func (p *plan) reuseSlots(c *checkpoint, i int) {
	t, copied := p.o.t, &p.snap.tables[i]
	// A replay verifies the slots that records name, and would take a new block for a torn write.
	if !c.inPlace || t.namedAt >= c.s.checkpoints.doneCut {
		return
	}
	var old []*supersededRun
	for k := range t.slots.superseded {
		if l := &t.slots.superseded[k]; l.of == copied.t && l.p < c.cut {
			old = append(old, l)
		}
	}
	slices.SortFunc(old, func(a, b *supersededRun) int { return cmp.Compare(a.block, b.block) })
	for _, l := range old {
		block := int(l.block)
		if copied.cells[block].kind() != cellJournal {
			continue
		}
		if n := len(p.moved); n == 0 || !p.moved[n-1].endsBefore(i, block, l.slot) {
			p.moved = append(p.moved, moved{table: i, block: block, run: slotRun{slot: l.slot}, inPlace: true})
		}
		m := &p.moved[len(p.moved)-1]
		m.run.n++
		m.from = append(m.from, copied.cells[block])
		copied.cells[block].at = cellSlot | l.slot
		l.reused = true
		copied.reused++
		p.snap.unplaced--
		t.slots.writtenSmall(slotRun{l.slot, 1})
	}
}

func (m *moved) endsBefore(table, block int, slot uint32) bool {
	return m.table == table && m.block+int(m.run.n) == block && m.run.slot+m.run.n == slot
}

// supersedeBlock is supersede for a slot that the same block of the same table may get again.
func (s *slots) supersedeBlock(slot uint32, p pos, of *table, block int) {
	s.superseded = append(s.superseded, supersededRun{p: p, slot: slot, n: 1, of: of, block: uint16(block)})
}

// cancelReuse undoes reuseSlots for a checkpoint that failed.
func (s *slots) cancelReuse() {
	for k := range s.superseded {
		s.superseded[k].reused = false
	}
}

// frees says that a checkpoint with this cut leaves slots free.
func (s *slots) frees(cut pos) bool {
	return slices.ContainsFunc(s.superseded, func(l supersededRun) bool { return l.p < cut && !l.reused })
}
