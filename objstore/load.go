package objstore

import (
	"cmp"
	"io"
	"slices"
	"sync"
	"time"
)

// load brings the needed tables of an object into memory; all of them, if it has none there and no
// index. A damaged object loads, too: it says so to every read. The error is the disk's. Holds
// the group's mutex, but releases it meanwhile.
func (s *Store) load(o *object, n need) error {
	for o.t == nil {
		if o.g.objects[o.key] != o { // dropped meanwhile
			return nil
		}
		if err := s.loadLayers(o, n.guess); err != nil {
			return err
		}
	}
	// Without the pin, callers could drop each other's tables before their first use, for ever.
	t := o.t
	t.pins++
	err := s.loadBare(o, n)
	o.g.mu.Unlock()
	s.cacheShrink(o)
	o.g.mu.Lock()
	t.pins--
	return err
}

// loadLayers finds out which layers an object has, and which slots are free. Holds the group's
// mutex, but releases it to read.
func (s *Store) loadLayers(o *object, guess slotRun) (err error) {
	want, sum, birth, a := o.checkpoint, o.sum, o.birth, o.annex
	if o.damaged {
		a = nil
	}
	layer := o.deferredLayer()
	o.g.mu.Unlock()
	t := s.readIndex(o, a, birth, sum)
	var deferred *table // the cells that deferred writes change, if they are not in t
	if t != nil && t.find(layer) != nil {
		k := t.find(layer).chunk
		if deferred, _ = s.readCells(o, birth, tablePlace{k, t.chunks[k].side}, t.chunks[k].key); deferred == nil {
			t = nil // all tables are read, which tells what is wrong
		}
	}
	indexed, damaged := t != nil, false
	if !indexed {
		var keys []tableKey
		t, keys, err = s.readTablesFor(o, want, birth, false, guess)
		damaged = t == nil || sumOf(keys) != sum
		if damaged && err == nil {
			err = s.Err() // a drive that reads nothing has lost no table
		}
	}
	o.g.mu.Lock()
	if err != nil || o.g.objects[o.key] != o || o.t != nil || o.checkpoint != want || indexed && o.deferredLayer() != layer {
		return err // what was read says nothing
	}
	o.t = cmp.Or(t, &tables{})
	o.t.durable, o.t.recent = o.version, true
	if damaged && !o.damaged {
		s.tableDamaged(o)
	}
	o.learnHint()
	for _, v := range o.t.list {
		v.u = o.g.usageOf(v.vid, v.gen)
	}
	s.cacheAdd(o)
	if indexed {
		s.countBare(t, len(t.list))
	} else if o.wantsIndex() {
		o.addChores(choreIndex)
	}
	if deferred != nil {
		s.fillBare(o, t.find(layer), deferred)
	}
	o.applyDeferred()
	return nil
}

// tableDamaged notes that one of the object's tables is lost. Holds the group's mutex.
func (s *Store) tableDamaged(o *object) {
	if !o.damaged {
		s.log.Error("block table is damaged", "dir", s.cfg.Dir, "object", o.key, "group", uint32(o.g.id),
			"next", "run `sheep cluster check`; replace the drive if this repeats")
	}
	o.g.markDamaged(o)
}

func (s *Store) tableUnreadable(o *object, err error) {
	s.counters.readErrors.Add(1)
	s.log.Error("block table is unreadable", "dir", s.cfg.Dir, "object", o.key, "group", uint32(o.g.id), "error", err,
		"next", "run `sheep cluster check`; replace the drive if this repeats")
}

// readTables reads every chunk's table places. Of the two the one with the
// greater checkpoint counts, among those that finished: not later than want.
// No tables and no error means that the file is lost. direct: from the disk,
// whatever memory has.
func (s *Store) readTables(o *object, want, birth uint64, direct bool) (*tables, []tableKey, error) {
	return s.readTablesFor(o, want, birth, direct, slotRun{})
}

// readTablesFor is readTables for a caller that expects to read some slots next.
func (s *Store) readTablesFor(o *object, want, birth uint64, direct bool, soon slotRun) (*tables, []tableKey, error) {
	s.counters.loads.Add(1)
	f, err := s.acquireFor(o, false, soon)
	switch {
	case isLost(err):
		s.log.Error("object's file is lost", "dir", s.cfg.Dir, "object", o.key, "group", uint32(o.g.id), "error", err,
			"next", "run `sheep cluster check`; replace the drive if this repeats")
		return nil, nil, nil
	case err != nil:
		return nil, nil, err
	}
	defer f.release()
	var size int64
	if err := s.lookUp("read object "+o.key.String(), func() (err error) { size, err = f.f.Size(); return }); err != nil {
		return nil, nil, err
	}
	o.g.mu.Lock()
	a := o.annex
	o.g.mu.Unlock()
	t := &tables{}
	var keys []tableKey
	buf := placeBuffers.Get().(*[2 * tableBytes]byte)
	defer placeBuffers.Put(buf)
	read := f.f.ReadAt
	if direct {
		read = f.f.ReadDirect
	}
	for k := 0; int64(tableSlot(k, 0))*BlockSize < size; k++ {
		if err := readPlaces(read, buf, k); err != nil {
			s.tableUnreadable(o, err)
			clear(buf[:]) // the sum over the tables will tell
		}
		t.grow(k + 1)
		c, v := chooseTable(buf, o.key, birth, k, want)
		t.chunks[k] = c
		keys = append(keys, c.key)
		if v != nil {
			s.noteStamps(v)
			a.apply(v, c.key)
			t.list = append(t.list, v)
		}
	}
	slices.SortFunc(t.list, func(a, b *table) int { return cmp.Compare(a.vid, b.vid) })
	for _, v := range t.list {
		for _, c := range v.cells {
			if c.kind() == cellSlot {
				t.slots.markUsed(c.value())
			}
		}
	}
	return t, keys, nil
}

// tableReads is how often an unreadable table is tried before it counts as
// lost: with it goes the whole object until it is copied again.
const tableReads = 3

func readPlaces(read func([]byte, int64) (int, error), buf *[2 * tableBytes]byte, chunk int) error {
	return readRetrying(read, buf[:], tableSlot(chunk, 0))
}

func readRetrying(read func([]byte, int64) (int, error), b []byte, slot uint32) (err error) {
	for range tableReads {
		clear(b)
		if _, err = read(b, int64(slot)*BlockSize); err == nil || err == io.EOF {
			return nil
		}
	}
	return err
}

var placeBuffers = sync.Pool{New: func() any { return (*[2 * tableBytes]byte)(alignedBuffer(2 * tableBytes)) }}

// chooseTable decides between the two places of chunk k.
func chooseTable(b *[2 * tableBytes]byte, key Key, birth uint64, k int, want uint64) (c chunkState, v *table) {
	var heads [2]tableHead
	best := -1
	for side := range heads {
		h, st := parseTableHead(b[side*tableBytes : (side+1)*tableBytes])
		if st != placeFree && st != placeTable || h.key != key || h.chunk != k || h.birth != birth {
			continue
		}
		if h.checkpoint > want {
			c.stale = true
			continue
		}
		heads[side] = h
		if best < 0 || h.checkpoint > heads[best].checkpoint {
			best = side
		}
	}
	if best < 0 {
		return c, nil
	}
	h := heads[best]
	c.held, c.side, c.live = true, uint8(best), !h.free
	if h.free {
		return c, nil
	}
	c.key = tableKey{h.vid, h.gen, h.checkpoint}
	v = &table{vid: h.vid, gen: h.gen, version: h.version, chunk: k, cells: new([BlocksPerObject]cell)}
	place := b[best*tableBytes : (best+1)*tableBytes]
	if !parseCells(place, v.cells) {
		return chunkState{held: true, side: c.side, stale: true}, nil // the sum over the tables will tell
	}
	v.stamps = placeStamps(place)
	v.stampsStored, v.verified = v.stamps.at != nil, time.Now()
	c.owner = v
	return c, v
}
