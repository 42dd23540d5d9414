package objstore

import (
	"cmp"
	"encoding/binary"
	"math"
	"math/bits"
	"slices"
)

// An object with many layers has an index in its file (rule 24). It says which layer has its table
// where, and which slots are in use. With it, the first request for the object reads only the
// tables of its own chain.
//
// The index only repeats what the tables say. It counts if it matches the checksum in the catalog;
// otherwise all tables are read. So it needs only one place, the hole of the first chunk.
//
//	 0  magic      u32 "SOI1"
//	 4  chunks     u32
//	 8  key        u64
//	16  birth      u64
//	24  checkpoint u64   that wrote it, so that no two indexes of a file are equal
//	32  for each chunk:
//	      flags u8: 1 a place counts, 2 it is place B, 4 it holds a table
//	      with a table: vid, generation, its checkpoint, term, lsn, each a uvarint
//	      the bitmap of used slots, 16 words of 64 bits: a bit for each word that is full u16 |
//	      a bit for each that is neither full nor empty u16 | the latter words, u64 each
const (
	indexMagic    = 0x31494f53
	indexHeadSize = 32
	indexSlot     = firstTable + 2*tableSlots
	indexBytesMax = (firstData - indexSlot) * BlockSize // 5,000 layers at least

	// indexFrom is the number of chunks from which an object has an index. Reading fewer costs
	// less than an additional page with each checkpoint.
	indexFrom = 4
)

// indexRef is what the catalog has of an index. The zero value means that there is none.
type indexRef struct{ length, sum uint32 }

// index is the decoded form.
type index []indexChunk

type indexChunk struct {
	state   chunkState // without owner
	version Number
	used    [chunkWords]uint64
}

// wantsIndex says that an index is worth having, and would be true. Holds the group's mutex.
func (o *object) wantsIndex() bool {
	return len(o.t.slots.used) >= indexFrom && !o.damaged && !o.t.leaky
}

// draftIndex describes the object as it is now. It returns nil while the object is pinned, since
// slots may then be taken that no table names. Holds the group's mutex.
func (o *object) draftIndex() index {
	t := o.t
	if t.pins > 0 || !o.g.s.annexes.Load() {
		return nil
	}
	x := make(index, len(t.slots.used))
	for k := range x {
		x[k].used = t.slots.used[k]
	}
	for k, c := range t.chunks {
		x[k].state = chunkState{side: c.side, held: c.held, live: c.live, stale: c.stale, key: c.key}
		if c.owner != nil {
			x[k].version = c.owner.version
		}
	}
	for _, l := range t.slots.superseded {
		x.mark(slotRun{l.slot, l.n}, false)
	}
	return x
}

// mark ignores the slots of chunks that the index does not have.
func (x index) mark(r slotRun, used bool) {
	for i := range r.n {
		k, n, ok := slotPlace(r.slot + i)
		switch {
		case !ok || k >= len(x):
		case used:
			x[k].used[n/64] |= 1 << (n % 64)
		default:
			x[k].used[n/64] &^= 1 << (n % 64)
		}
	}
}

// finalIndex is the snapshot's index with what the plan adds; nil if the object gets none now.
func (p *plan) finalIndex() index {
	snap := p.snap
	if snap.index == nil || snap.damaged {
		return nil
	}
	x := slices.Clone(snap.index)
	for _, m := range p.moved {
		if k, _, _ := slotPlace(m.run.slot + m.run.n - 1); k >= len(x) {
			x = append(x, make(index, k+1-len(x))...)
		}
		x.mark(m.run, true)
	}
	snap.eachWritten(func(at tablePlace, key tableKey) { x[at.chunk].state.wrote(at.side, key) })
	if slices.ContainsFunc(x, func(c indexChunk) bool { return c.state.stale }) {
		return nil
	}
	return x
}

// writeIndex writes the object's new index. If there is none, it destroys the old one where that is
// needed before tables are written.
func (p *plan) writeIndex(c *checkpoint) (ref indexRef, err error) {
	var b []byte
	if x := p.finalIndex(); x != nil {
		b = x.encode(p.o.key, p.o.fileBirth(), c.number)
	}
	if len(b) > indexBytesMax {
		b, p.chores = nil, p.chores&^choreIndex
	}
	if b == nil && !p.tablesLate() {
		return indexRef{}, nil
	}
	ref = indexRef{uint32(len(b)), Checksum(b)}
	b = append(b, make([]byte, alignUp(int64(max(len(b), 1)), BlockSize)-int64(len(b)))...)
	if _, err := p.file.f.WriteAt(b, indexSlot*BlockSize); err != nil {
		return indexRef{}, c.s.writeError("write index of object "+p.o.key.String(), err)
	}
	return ref, nil
}

// tablesLate says that the plan's tables must wait until the old index is durably overwritten.
// After a crash that index would hide them, and a later checkpoint would make them count (rule 24).
func (p *plan) tablesLate() bool {
	writes := false
	p.snap.eachWritten(func(tablePlace, tableKey) { writes = true })
	return writes && p.old.hasIndex()
}

func (x index) encode(key Key, birth, checkpoint uint64) []byte {
	le := binary.LittleEndian
	b := le.AppendUint32(le.AppendUint32(make([]byte, 0, BlockSize), indexMagic), uint32(len(x)))
	b = le.AppendUint64(le.AppendUint64(le.AppendUint64(b, uint64(key)), birth), checkpoint)
	for i := range x {
		c := &x[i]
		flags := c.state.side << 1
		if c.state.held {
			flags |= 1
		}
		if c.state.live {
			flags |= 4
		}
		b = append(b, flags)
		if k := c.state.key; c.state.live {
			for _, v := range [...]uint64{uint64(k.vid), k.gen, k.checkpoint, c.version.Term, c.version.LSN} {
				b = binary.AppendUvarint(b, v)
			}
		}
		b = appendBitmap(b, &c.used)
	}
	return b
}

func appendBitmap(b []byte, words *[chunkWords]uint64) []byte {
	at := len(b)
	b = append(b, 0, 0, 0, 0)
	var full, mixed uint32
	for i, w := range words {
		if w == math.MaxUint64 {
			full |= 1 << i
		} else if w != 0 {
			mixed |= 1 << i
			b = binary.LittleEndian.AppendUint64(b, w)
		}
	}
	binary.LittleEndian.PutUint32(b[at:], full|mixed<<16)
	return b
}

// parseBitmap fills words, which are zero, and returns the rest of b.
func parseBitmap(b []byte, words *[chunkWords]uint64) (rest []byte, ok bool) {
	if len(b) < 4 {
		return nil, false
	}
	full, mixed := binary.LittleEndian.Uint16(b), binary.LittleEndian.Uint16(b[2:])
	if b = b[4:]; len(b) < 8*bits.OnesCount16(mixed) {
		return nil, false
	}
	for ; full != 0; full &= full - 1 {
		words[bits.TrailingZeros16(full)] = math.MaxUint64
	}
	for ; mixed != 0; mixed &= mixed - 1 {
		words[bits.TrailingZeros16(mixed)], b = binary.LittleEndian.Uint64(b), b[8:]
	}
	return b, true
}

// parseIndex returns an object's tables, all of them bare, and their keys by chunk. It returns nil
// if b is not an index of this file.
func parseIndex(b []byte, key Key, birth uint64) (*tables, []tableKey) {
	le := binary.LittleEndian
	if len(b) < indexHeadSize || le.Uint32(b) != indexMagic || Key(le.Uint64(b[8:])) != key || le.Uint64(b[16:]) != birth {
		return nil, nil
	}
	n := int(le.Uint32(b[4:]))
	if b = b[indexHeadSize:]; n > len(b) || n > chunksMax {
		return nil, nil
	}
	t := &tables{chunks: make([]chunkState, n), list: make([]*table, 0, n)}
	t.slots.used, t.slots.whole = make([][chunkWords]uint64, n), make([]uint64, n)
	keys, layers := make([]tableKey, n), make([]table, n)
	for k := range n {
		if len(b) == 0 {
			return nil, nil
		}
		c := &t.chunks[k]
		c.held, c.side, c.live, b = b[0]&1 != 0, b[0]>>1&1, b[0]&4 != 0, b[1:]
		if c.live {
			var v [5]uint64
			for i := range v {
				var size int
				if v[i], size = binary.Uvarint(b); size <= 0 {
					return nil, nil
				}
				b = b[size:]
			}
			c.key = tableKey{Vid(v[0]), v[1], v[2]}
			layers[k] = table{vid: c.key.vid, gen: c.key.gen, version: Number{v[3], v[4]}, chunk: k}
			c.owner, keys[k] = &layers[k], c.key
			t.list = append(t.list, c.owner)
		}
		var ok bool
		if b, ok = parseBitmap(b, &t.slots.used[k]); !ok {
			return nil, nil
		}
	}
	slices.SortFunc(t.list, func(a, b *table) int { return cmp.Compare(a.vid, b.vid) })
	return t, keys
}

// readIndex returns the object's tables, all of them bare. It returns nil if the index does not
// count or cannot be read, and leaves it to readTables to report what is wrong.
func (s *Store) readIndex(o *object, a *annex, birth uint64, sum uint32) *tables {
	if !a.hasIndex() {
		return nil
	}
	f, err := s.acquire(o, false)
	if err != nil {
		return nil
	}
	defer f.release()
	b := make([]byte, a.index.length)
	if _, err := f.f.ReadAt(b, indexSlot*BlockSize); err != nil || Checksum(b) != a.index.sum {
		return nil
	}
	t, keys := parseIndex(b, o.key, birth)
	size, err := f.f.Size()
	if t == nil || sumOf(keys) != sum || err != nil {
		return nil
	}
	// Writes that a crash undid may have made the file longer. Their space has to be found.
	t.grow(int(min((size/BlockSize+chunkSlots-1)/chunkSlots, chunksMax)))
	s.counters.indexLoads.Add(1)
	return t
}

// sameLayout says that an index agrees with the tables that were read from the same file.
func sameLayout(indexed, read *tables) bool {
	n := max(len(indexed.slots.used), len(read.slots.used))
	indexed.grow(n)
	read.grow(n)
	return slices.Equal(indexed.slots.used, read.slots.used) &&
		slices.EqualFunc(indexed.chunks, read.chunks, func(a, b chunkState) bool {
			return a.key == b.key && !b.stale && (!a.live || a.side == b.side && a.owner.version == b.owner.version)
		})
}
