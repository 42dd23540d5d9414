package objstore

import "slices"

// plan is one object's part of a running checkpoint.
type plan struct {
	o     *object
	snap  *snapshot
	moved []moved
	file  *objFile // held

	old, annex        *annex // before and after
	oldChores, chores chores // that the object had, and that this checkpoint adds

	patches       []patch
	patchesChosen bool

	requests int64 // written and not synced, in the unit of speed
}

// moved is a run of journaled blocks and the slots they are copied to.
type moved struct {
	table, block int
	run          slotRun
	from         []cell // what the blocks' cells were
	inPlace      bool   // these are the slots that the blocks had (inplace.go)
}

// planBuffer is a worker's memory for what plans write, one after the other.
type planBuffer struct {
	table  [tableBytes]byte
	blocks []byte // made when a checkpoint first moves some
}

func (b *planBuffer) forBlocks() []byte {
	if b.blocks == nil {
		b.blocks = make([]byte, 64*BlockSize)
	}
	return b.blocks
}

// begin takes the snapshot, if no writer had to, and slots for what is in
// the journal.
func (p *plan) begin(c *checkpoint) {
	g := p.o.g
	g.mu.Lock()
	defer g.mu.Unlock()
	t := p.o.t
	if t.snap == nil {
		t.snap = p.o.snapshot()
	}
	p.snap, t.snap, t.cut, t.plan, p.old = t.snap, nil, false, true, p.o.annex
	for i := range p.snap.tables {
		// After overwrites no block is left, and no table has to be searched (BenchmarkCheckpoint).
		if p.reuseSlots(c, i); p.snap.unplaced > 0 {
			p.takeSlots(i)
		}
	}
	p.noteChores(c.cut)
}

// takeSlots finds the runs of journaled blocks in a table and gives them
// slots, in the copy; the live table follows when the checkpoint is durable.
func (p *plan) takeSlots(i int) {
	c := &p.snap.tables[i]
	var buf [4]slotRun
	for b := 0; b < BlocksPerObject; {
		n := 0
		for b+n < BlocksPerObject && c.cells[b+n].kind() == cellJournal {
			n++
		}
		if n == 0 {
			b++
			continue
		}
		for _, r := range p.o.t.slots.alloc(c.at.chunk, b, n, buf[:0]) {
			m := moved{table: i, block: b, run: r, from: slices.Clone(c.cells[b : b+int(r.n)])}
			p.moved = append(p.moved, m)
			p.o.t.slots.writtenSmall(r)
			for k := range int(r.n) {
				c.cells[b+k].at = cellSlot | (r.slot + uint32(k))
			}
			b += int(r.n)
		}
	}
}

// write writes the object's journaled blocks, its index and, unless they have to wait, its changed
// tables. It may be called again after an error.
func (p *plan) write(c *checkpoint, buf *planBuffer) (err error) {
	snap := p.snap
	changes := len(snap.tables) > 0 || len(snap.marks) > 0 || snap.index != nil
	if changes {
		if err := p.openFile(c.s); err != nil {
			return err
		}
	}
	p.requests = 0
	for i := range p.moved {
		m := &p.moved[i]
		if err := p.moveBlocks(c, m, buf.forBlocks()); err != nil {
			return err
		}
		c.progress.done.Add(int64(m.run.n))
		p.requests += m.requests()
		if err := c.syncPart(p); err != nil {
			return err
		}
	}
	c.progress.done.Add(workTables)
	if !p.patchesChosen { // a retry must not patch a table that the first attempt has written
		p.patches, p.patchesChosen = p.choosePatches(c, buf), true
	}
	a := annex{patches: p.patches}
	if a.index, err = p.writeIndex(c); err != nil {
		return err
	}
	if p.annex = nil; a.hasIndex() || len(a.patches) > 0 {
		p.annex = &a
	}
	if !changes {
		return nil
	}
	p.requests++ // for the inode
	snap.eachWritten(func(tablePlace, tableKey) { p.requests++ })
	if a.hasIndex() {
		p.requests++
		p.chores &^= choreIndex
	}
	if p.tablesLate() {
		return nil
	}
	return p.writeTables(c, buf)
}

func (p *plan) openFile(s *Store) (err error) {
	if p.file != nil {
		return nil
	}
	if err := p.leaveLostFile(s); err != nil {
		return err
	}
	if p.file, err = s.acquireForWrite(p.o); err != nil {
		return s.writeError("open object "+p.o.key.String(), err)
	}
	p.noteDamage()
	return nil
}

// writeTables writes the changed tables that are not patched, and the free marks.
func (p *plan) writeTables(c *checkpoint, buf *planBuffer) error {
	s, snap := c.s, p.snap
	if err := p.openFile(s); err != nil {
		return err
	}
	head := tableHead{key: p.o.key, birth: p.o.fileBirth(), checkpoint: c.number}
	for i := range snap.tables {
		t := &snap.tables[i]
		if t.patched {
			s.counters.tablesPatched.Add(1)
			continue
		}
		head.chunk, head.vid, head.gen, head.version, head.free = t.at.chunk, t.vid, t.gen, t.version, false
		place := head.encode(buf.table[:], t.cells)
		if t.stamps.at != nil {
			t.stamps.encode(place)
		}
		if err := p.writePlace(s, t.at, place); err != nil {
			return err
		}
		s.counters.tablesWritten.Add(1)
	}
	for _, at := range snap.marks {
		head.chunk, head.vid, head.gen, head.version, head.free = at.chunk, 0, 0, Number{}, true
		if err := p.writePlace(s, at, head.encode(buf.table[:], nil)); err != nil {
			return err
		}
	}
	return nil
}

func (m *moved) requests() int64 { return 1 + int64(m.run.n)*BlockSize/requestBytes }

// requestsAtMost is what the plan costs if it patches no table.
func (p *plan) requestsAtMost() int64 {
	n := int64(len(p.snap.tables) + len(p.snap.marks) + 1 + min(1, len(p.snap.index)))
	for i := range p.moved {
		n += p.moved[i].requests()
	}
	return n
}

// noteDamage has the catalog know of damage that was found since the cut.
func (p *plan) noteDamage() {
	p.o.g.mu.Lock()
	defer p.o.g.mu.Unlock()
	p.snap.damaged = p.snap.damaged || p.o.damaged
}

func (o *object) fileBirth() uint64 {
	o.g.mu.Lock()
	defer o.g.mu.Unlock()
	return o.birth
}

func (p *plan) writePlace(s *Store, at tablePlace, b []byte) error {
	if _, err := p.file.f.WriteAt(b, int64(tableSlot(at.chunk, at.side))*BlockSize); err != nil {
		return s.writeError("write table of object "+p.o.key.String(), err)
	}
	return nil
}

// moveBlocks copies a run from the journal to its slots.
func (p *plan) moveBlocks(c *checkpoint, m *moved, buf []byte) error {
	s := c.s
	for done := 0; done < len(m.from); {
		n := min(len(m.from)-done, len(buf)/BlockSize)
		for k := range n {
			if err := c.readJournaled(m.from[done+k], buf[k*BlockSize:(k+1)*BlockSize]); err != nil {
				p.lostBlock(c, m, done+k, err)
			}
		}
		if _, err := p.file.f.WriteAt(buf[:n*BlockSize], int64(m.run.slot+uint32(done))*BlockSize); err != nil {
			return s.writeError("write object "+p.o.key.String(), err)
		}
		done += n
	}
	s.counters.moved.Add(int64(len(m.from)))
	if m.inPlace {
		s.counters.inPlace.Add(int64(len(m.from)))
	}
	return nil
}

// journalReads is how often a journaled block is tried before it counts as
// bad.
const journalReads = 3

func (c *checkpoint) readJournaled(from cell, b []byte) (err error) {
	for range journalReads {
		if err = c.readBack(from.value(), b); err == nil {
			if Checksum(b) == from.sum {
				return nil
			}
			err = ErrChecksum
		}
	}
	return err
}

// lostBlock marks a journaled block that cannot be read any more as bad. The
// checkpoint begins anew then: bad bytes are never spread, and the counters
// at its cut have to agree with its tables.
func (p *plan) lostBlock(c *checkpoint, m *moved, k int, err error) {
	s := c.s
	s.counters.badBlocks.Add(1)
	s.log.Error("journaled block is bad", "dir", s.cfg.Dir, "object", p.o.key, "block", m.block+k, "error", err,
		"next", "run `sheep cluster check`; replace the drive if this repeats")
	c.blocksLost.Store(true)
	g := p.o.g
	g.mu.Lock()
	defer g.mu.Unlock()
	if v := p.o.t.holder(p.snap.tables[m.table].t, m.block+k, m.from[k]); v != nil {
		p.o.willChange()
		g.changed = true
		p.o.set(v, m.block+k, cell{at: cellBad}, 0)
		v.changed = true
		s.revisit(p.o)
	}
}

func (p *plan) bytes() int {
	n := len(p.snap.tables) * tableBytes
	for _, m := range p.moved {
		n += len(m.from) * BlockSize
	}
	return n
}

func (p *plan) releaseFile() {
	if p.file != nil {
		p.file.release()
		p.file = nil
	}
}

func (p *plan) record(c *checkpoint) objectRecord {
	return objectRecord{
		group: p.o.g.id, key: p.o.key, version: p.snap.version, checkpoint: c.number,
		birth: p.o.fileBirth(), sum: sumOf(p.snap.keys), damaged: p.snap.damaged,
		chores: p.oldChores | p.chores, annex: p.annex, hint: c.storedHint(p.snap.hint()),
	}
}

// finish returns what is to be punched: what became free, but for what the object may keep to be
// overwritten again.
func (p *plan) finish(c *checkpoint, maySpare bool) (punch []slotRun) {
	o, snap := p.o, p.snap
	g := o.g
	g.mu.Lock()
	defer g.mu.Unlock()
	t := o.t
	t.plan = false
	for i := range p.moved {
		p.settle(&p.moved[i])
	}
	snap.eachWritten(func(at tablePlace, key tableKey) { t.chunks[at.chunk].wrote(at.side, key) })
	o.setAnnex(p.annex)
	o.hint = snap.hint()
	o.chores &^= choreIndex
	o.addChores(p.chores)
	o.active = true
	o.checkpoint, o.sum, t.durable, o.damagedInCatalog = c.number, sumOf(snap.keys), snap.version, snap.damaged
	if snap.gone {
		o.checkpoint = 0
	}
	if freed := t.slots.freeSuperseded(c.cut, nil); !snap.gone {
		punch = o.toPunch(freed, maySpare)
	}
	t.slots.taken = 0
	if len(punch) > 0 {
		t.slots.use(punch...) // until they are punched
		t.pins++
	}
	if !t.dirty {
		g.s.checkpoints.objects.Add(-1)
	}
	return punch
}

func (c *chunkState) wrote(side uint8, key tableKey) {
	c.stale = c.stale && !c.held // where neither place counted, the other one may be stale, too
	c.side, c.held, c.live, c.key = side, true, key.vid != 0, key
}

// settle has the live tables' cells point to the slots a run was copied to.
// A block that was written again since leaves a slot that nobody needs.
func (p *plan) settle(m *moved) {
	t := p.o.t
	end := p.o.g.s.journal.endNow()
	for k, from := range m.from {
		b, slot := m.block+k, m.run.slot+uint32(k)
		to := cell{cellSlot | slot, from.sum}
		v := t.holder(p.snap.tables[m.table].t, b, from)
		if v == nil {
			// the record that superseded it is before the end
			t.slots.supersedeBlock(slot, end-1, p.snap.tables[m.table].t, b)
			continue
		}
		p.o.count(v, v.cells[b], -1)
		v.cells[b] = to
		p.o.count(v, to, 1)
	}
}

// holder is the version that has the journaled cell for a block: the one it
// was in at the cut, unless a merge moved it since.
func (t *tables) holder(was *table, block int, from cell) *table {
	if t.find(was.vid) == was && was.cells[block] == from {
		return was
	}
	for _, v := range t.list {
		if v.cells != nil && v.cells[block] == from {
			return v
		}
	}
	return nil
}

func (p *plan) abort() {
	o := p.o
	o.g.mu.Lock()
	defer o.g.mu.Unlock()
	t := o.t
	snap := p.snap
	if snap == nil {
		snap, t.snap = t.snap, nil
	}
	for _, m := range p.moved {
		if !m.inPlace {
			t.slots.freeRuns([]slotRun{m.run})
		}
	}
	t.slots.cancelReuse()
	if snap != nil {
		for _, c := range snap.tables {
			c.t.changed = true
			t.chunks[c.at.chunk].stale = true
		}
		for _, at := range snap.marks {
			t.chunks[at.chunk].stale = true
		}
		snap.free()
	}
	t.cut, t.plan = false, false
	if t.dirty {
		return
	}
	t.dirty = true
	o.g.dirty = append(o.g.dirty, o)
}
