package objstore

import (
	"slices"
	"time"
)

// Merged snapshots and large overwrites leave the blocks of a layer scattered over the chunks of
// their file. The tidier copies such a layer, in order, to an empty chunk (rule 27):
//
//	take the new slots ─▶ copy ─▶ sync ─▶ change the table in memory ─▶ checkpoint
//
// Until that checkpoint the old slots stay as they are, and a crash loses only the work.

const (
	// reorderPause is the least time between two reorderings of an object. It limits the wear of
	// the drive.
	reorderPause = 24 * time.Hour
	// A layer is scattered if a sequential read has to jump more often than this. A drive reads an
	// object that is in order in about 8 requests.
	jumpsMax = 16
	// reorderPiece is how many blocks are copied between two rests.
	reorderPiece = 64
)

// scattered says that too many blocks do not lie behind their predecessors.
func scattered(cells *[BlocksPerObject]cell) bool {
	jumps := 0
	for b := 1; b < BlocksPerObject; b++ {
		if c, before := cells[b], cells[b-1]; c.kind() == cellSlot && before.kind() == cellSlot && c.at != before.at+1 {
			jumps++
		}
	}
	return jumps > jumpsMax
}

// reorderObject reorders the scattered layers of an object. It returns false if it gave up.
func (s *Store) reorderObject(o *object, pace pacer) bool {
	loaded, unlock, err := o.g.lockLoaded(o.key)
	if err != nil || loaded == nil {
		return false
	}
	var vids []Vid
	layers := len(loaded.t.list)
	for _, v := range loaded.t.list {
		if loaded == o && scattered(v.cells) {
			vids = append(vids, v.vid)
		}
	}
	unlock()
	if !pace(int64(layers) * 2 * tableBytes) {
		return false
	}
	if len(vids) > 0 { // a failed attempt wears the drive too
		s.tidy.reordered[o] = time.Now()
	}
	for _, vid := range vids {
		if !s.reorderLayer(o, vid, pace) {
			return false
		}
	}
	return true
}

// reordering is the copy of one layer.
type reordering struct {
	o       *object
	v       *table
	birth   uint64
	version Number
	cells   [BlocksPerObject]cell // as they were when it began
	chunk   int                   // where the blocks go
}

// reorderLayer moves the blocks of a layer to their own slots in an empty chunk.
func (s *Store) reorderLayer(o *object, vid Vid, pace pacer) bool {
	r := beginReordering(o, vid)
	if r == nil {
		return false
	}
	copied := r.copy(pace)
	o.g.mu.Lock()
	switched := copied && r.switchOver()
	unused := r.unused()
	o.g.mu.Unlock()
	s.punch(o, unused) // and unpins the object
	return switched
}

// beginReordering pins the object and takes the new slots.
func beginReordering(o *object, vid Vid) *reordering {
	loaded, unlock, err := o.g.lockFor(o.key, need{chain: []VidGen{{Vid: vid}}})
	if err != nil || loaded == nil {
		return nil
	}
	defer unlock()
	v := loaded.t.find(vid)
	if loaded != o || v == nil || o.damaged || o.checkpoint == 0 {
		return nil
	}
	t := o.t
	r := &reordering{o: o, v: v, birth: o.birth, version: v.version, cells: *v.cells, chunk: slices.Index(t.slots.used, [chunkWords]uint64{})}
	if r.chunk < 0 {
		r.chunk = len(t.slots.used)
	}
	if r.chunk >= chunksMax {
		return nil
	}
	t.pins++
	t.slots.use(r.unused()...)
	return r
}

// unused are the new slots that do not hold a block of the table.
func (r *reordering) unused() (runs []slotRun) {
	for b, c := range r.cells {
		if c.kind() != cellSlot {
			continue
		}
		if n, slot := len(runs), dataSlot(r.chunk, b); n > 0 && runs[n-1].slot+runs[n-1].n == slot {
			runs[n-1].n++
		} else {
			runs = append(runs, slotRun{slot, 1})
		}
	}
	return runs
}

// copy writes the blocks to their new slots and syncs them. It gives up at a bad block, which the
// scrub then has repaired, and when the drive gets nearly full.
func (r *reordering) copy(pace pacer) bool {
	s := r.o.g.s
	f, err := s.acquire(r.o, false)
	if err != nil {
		return false
	}
	defer f.release()
	ok := true
	buf := make([]byte, reorderPiece*BlockSize)
	for first := 0; first < BlocksPerObject && ok; first += reorderPiece {
		var bytes int64
		for b := first; b < first+reorderPiece && ok; b++ {
			n := 0
			for b+n < first+reorderPiece && r.cells[b+n].kind() == cellSlot {
				n++
			}
			if n > 0 {
				ok = !s.Space().NearFull && r.copyRun(f, b, buf[:n*BlockSize])
			}
			b, bytes = b+n, bytes+int64(n)*BlockSize
		}
		ok = ok && (bytes == 0 || pace(bytes))
	}
	if err := f.sync(false); err != nil { // also after giving up (rule 8)
		s.disk.fail("sync object "+r.o.key.String(), err)
		return false
	}
	return ok
}

// copyRun copies the consecutive blocks that fit into buf.
func (r *reordering) copyRun(f *objFile, first int, buf []byte) bool {
	s, cells := r.o.g.s, r.cells[first:first+len(buf)/BlockSize]
	for i, n := 0, 0; i < len(cells); i += n {
		for n = 1; i+n < len(cells) && cells[i+n].at == cells[i].at+uint32(n); n++ {
		}
		_, err := f.f.ReadAt(buf[i*BlockSize:(i+n)*BlockSize], int64(cells[i].value())*BlockSize)
		for k := i; k < i+n; k++ {
			if err != nil || Checksum(buf[k*BlockSize:][:BlockSize]) != cells[k].sum {
				s.revisit(r.o) // it is bad, or was overwritten meanwhile
				return false
			}
		}
	}
	s.space.spent.Add(int64(len(buf)))
	if _, err := f.f.WriteAt(buf, int64(dataSlot(r.chunk, first))*BlockSize); err != nil {
		s.writeError("write object "+r.o.key.String(), err)
		return false
	}
	return true
}

// switchOver has the table name the new slots, unless the layer has changed meanwhile. Equal cells
// do not show that: a new block may have the old one's slot (rule 26) and checksum (R20). Holds the
// group's mutex.
func (r *reordering) switchOver() bool {
	o, v := r.o, r.v
	if o.g.dropped || o.damaged || o.birth != r.birth || o.t.find(v.vid) != v {
		return false
	}
	if v.version != r.version {
		return false
	}
	p, err := o.touch()
	if err != nil {
		return false
	}
	for b, c := range r.cells {
		if c.kind() == cellSlot && v.cells[b] == c {
			o.set(v, b, cell{cellSlot | dataSlot(r.chunk, b), c.sum}, p)
			r.cells[b] = cell{}
			o.g.s.counters.reordered.Add(1)
		}
	}
	v.changed = true
	return true
}
