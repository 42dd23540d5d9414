package objstore

import (
	"sync"
	"time"
)

// snapshot is what a checkpoint writes of an object: its changed tables as
// they were at the cut, whatever has happened since.
type snapshot struct {
	version  Number
	gone     bool // no version is left
	damaged  bool
	tables   []tableCopy
	marks    []tablePlace // chunks whose dead table gets a free mark
	keys     []tableKey   // by chunk, for the sum; those this checkpoint writes have its number
	unplaced int          // journaled blocks in tables that have not got their old slots
	index    index        // as of the cut; nil: the object gets none
}

// tableCopy is a version's table at the cut and the place it goes to.
type tableCopy struct {
	t       *table
	vid     Vid
	gen     uint64
	version Number
	at      tablePlace
	cells   *[BlocksPerObject]cell
	stamps  stamps   // without values below level 6
	stored  tableKey // of the table in the file, if a patch may build on it
	touched []uint16 // then, the blocks that have changed since the last checkpoint
	verify  bool     // and the table in the file has to be read first
	reused  int      // blocks that have got their old slots (inplace.go)
	patched bool     // it is not written (patch.go)
}

// keepsSlots says that each block lies where it lay after the last checkpoint.
func (t *tableCopy) keepsSlots() bool { return t.stored.vid != 0 && t.reused == len(t.touched) }

// tablePlace is a table place.
type tablePlace struct {
	chunk int
	side  uint8
}

var (
	cellBuffers  = sync.Pool{New: func() any { return new([BlocksPerObject]cell) }}
	stampBuffers = sync.Pool{New: func() any { return new([BlocksPerObject]uint16) }}
)

// snapshot takes what has changed since the last one. Holds the group's
// mutex. The keys of what it will write have checkpoint 0 for now.
func (o *object) snapshot() *snapshot {
	t := o.t
	s := &snapshot{
		version: o.version, damaged: o.damaged, unplaced: t.unplaced,
		gone: len(t.list) == 0 && !o.damaged,
		keys: make([]tableKey, len(t.chunks)),
	}
	if s.gone {
		return s
	}
	for k := range t.chunks {
		c := &t.chunks[k]
		v := c.owner
		switch {
		case v == nil && c.needsMark():
			s.marks = append(s.marks, tablePlace{k, c.next()})
		case v != nil && (v.dirty() || c.stale):
			cells := cellBuffers.Get().(*[BlocksPerObject]cell)
			*cells = *v.cells
			copied := tableCopy{t: v, vid: v.vid, gen: v.gen, version: v.version, at: tablePlace{k, c.next()}, cells: cells}
			if o.g.s.stamps.Load() {
				copied.stamps = *v.stamped()
				copied.stamps.at = stampBuffers.Get().(*[BlocksPerObject]uint16)
				*copied.stamps.at, copied.stamps.sources = *v.stamps.at, v.stamps.sources.clone()
				v.changed, v.stampsStored = v.changed || !v.stampsStored, true
			}
			if c.live && !c.stale && c.key.vid == v.vid && c.key.gen == v.gen && !v.changed {
				copied.stored, copied.touched = c.key, v.touched
			}
			if copied.verify = time.Since(v.verified) > patchTrust; copied.verify {
				v.verified = time.Now()
			}
			v.changed, v.touched = false, nil
			s.tables = append(s.tables, copied)
			s.keys[k] = tableKey{vid: v.vid, gen: v.gen}
		case v != nil:
			s.keys[k] = c.key
		}
	}
	if o.wantsIndex() {
		s.index = o.draftIndex()
	}
	return s
}

// eachWritten calls f for the places that the checkpoint writes. A free mark has the zero key.
func (s *snapshot) eachWritten(f func(tablePlace, tableKey)) {
	for _, t := range s.tables {
		if !t.patched {
			f(t.at, s.keys[t.at.chunk])
		}
	}
	for _, at := range s.marks {
		f(at, tableKey{})
	}
}

// free gives up the cells and stamps. It may be called again.
func (s *snapshot) free() {
	for i := range s.tables {
		if cells := s.tables[i].cells; cells != nil {
			cellBuffers.Put(cells)
		}
		if at := s.tables[i].stamps.at; at != nil {
			stampBuffers.Put(at)
		}
		s.tables[i].cells, s.tables[i].stamps = nil, stamps{}
	}
}
