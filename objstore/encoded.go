package objstore

import (
	"fmt"
	"slices"

	"github.com/sheepdog-go/sheepdog/objstore/stripe"
)

// An encoded block has no slot. Its bytes are in a stripe, whose shards are on other nodes, and its
// cell keeps the checksum and points into the stripe:
//
//	layer of a VDI                        layer RecordVid
//	block 7: stripe 2, place 40  ───────▶ block 2: the record ───────▶ shards
//
// The store never reads a shard. It returns the record to readers (encodedread.go), and makes sure
// that no cell outlives its record (rule 30). All of this needs level 3.

// RecordVid is the layer that holds the records of an object's stripes. Its block i is the record
// of stripe i, and its generation is 0. No VDI has this vid, and it is the last in a unit. The
// layer goes with its last record.
const RecordVid Vid = vidMax + 1

// Pointer says where an encoded block is. Zero means that a block is not encoded. It is the value
// of the block's cell:
//
//	kind 3 bits | size 9 bits | stripe 10 bits | place 10 bits
//
// The size is the block's share of the data shards, in units of 8 bytes, less one. With it a
// layer's space is counted without reading a record (rule 18).
type Pointer uint32

const (
	pointerBits     = 10
	pointerMask     = 1<<pointerBits - 1
	pointerSizeUnit = 8
)

// MakePointer points to a place of the stripe whose record r is block index of RecordVid.
func MakePointer(index, place int, r *stripe.Record) Pointer {
	if index < 0 || index >= BlocksPerObject || place < 0 || place >= r.Blocks() {
		panic(fmt.Sprintf("objstore: pointer to stripe %d place %d of %d", index, place, r.Blocks()))
	}
	size := min(BlockSize, r.ShardSize()*r.Code.K/r.Blocks())
	return Pointer(cellEncoded | uint32((size-1)/pointerSizeUnit<<(2*pointerBits)|index<<pointerBits|place))
}

// Stripe is the block of RecordVid that holds the stripe's record.
func (p Pointer) Stripe() int { return int(p >> pointerBits & pointerMask) }

// Place is the block's position in the stripe.
func (p Pointer) Place() int { return int(p & pointerMask) }

// Size is the bytes of the stripe's data shards for each of its blocks.
func (p Pointer) Size() int { return (int(p&cellValue>>(2*pointerBits)) + 1) * pointerSizeUnit }

func (p Pointer) String() string {
	if p == 0 {
		return "not encoded"
	}
	return fmt.Sprintf("stripe %d place %d", p.Stripe(), p.Place())
}

// begins says that p is a pointer, and that a stripe can have count places from it on.
func (p Pointer) begins(count int) bool {
	return p&cellKind == cellEncoded && p.Place()+count <= stripe.BlocksMax
}

// pointer is zero for a cell that is not encoded.
func (c cell) pointer() Pointer {
	if c.kind() != cellEncoded {
		return 0
	}
	return Pointer(c.at)
}

// plain says that this store has the block's bytes.
func (c cell) plain() bool { return c.kind() == cellSlot || c.kind() == cellJournal }

// Plain says that the block is present and not encoded, so that a store has its bytes.
func (b UnitBlock) Plain() bool { return b.State == Present && b.Encoded == 0 }

// concernsStripes says that the entry needs level 3 because it encodes blocks or changes records.
func (e *Entry) concernsStripes() bool {
	return e.Kind == KindEncoded || e.Vid == RecordVid && e.Kind != KindNoop
}

// concernsStripes says that the unit has encoded blocks or records.
func (u *Unit) concernsStripes() bool {
	return slices.ContainsFunc(u.Versions, func(v UnitVersion) bool {
		return v.Vid == RecordVid || slices.ContainsFunc(v.Blocks, func(b UnitBlock) bool { return b.Encoded != 0 })
	})
}

// suitsRecords says that the entry is one of those that RecordVid takes.
func (e *Entry) suitsRecords() bool {
	return e.Gen == 0 && (e.Kind == KindWrite && e.Count == 1 || e.Kind == KindFree || e.Kind == KindDelete || e.Kind == KindBad)
}

// admitStripes holds the refusals of an entry that concerns stripes, as far as they do not depend
// on the object.
func (s *Store) admitStripes(e *Entry) error {
	if !s.annexes.Load() {
		return fmt.Errorf("%v entry %v object %v: %w", e.Kind, e.Number, e.Key, ErrLevel)
	}
	if e.Kind == KindWrite {
		if _, err := parseStripeRecord(e.Key, e.Data); err != nil {
			return fmt.Errorf("entry %v object %v: %w", e.Number, e.Key, err)
		}
	}
	return nil
}

func parseStripeRecord(key Key, block []byte) (*stripe.Record, error) {
	r, err := stripe.ParseRecord(block)
	if err != nil {
		return nil, fmt.Errorf("%v: %w", err, ErrFormat)
	}
	if Key(r.Name.Key) != key {
		return nil, fmt.Errorf("stripe %v belongs to another object: %w", r.Name, ErrFormat)
	}
	return r, nil
}

// checkStripes refuses an entry that would lose data (rule 30). A correct primary sends none. A
// damaged object cannot tell, and obeys; so does a replay, since the entry passed when it was
// staged. Holds the group's mutex.
func (o *object) checkStripes(e *Entry) error {
	var err error
	switch {
	case o.damaged:
	case e.Kind == KindEncoded:
		err = o.t.mayEncode(e)
	case e.Kind != KindBad:
		err = o.t.mayChangeRecords(e)
	}
	if err != nil {
		return fmt.Errorf("%v entry %v object %v: %w", e.Kind, e.Number, e.Key, err)
	}
	return nil
}

// mayEncode accepts a bad block: only this replica may have lost it, and the entry heals it.
func (t *tables) mayEncode(e *Entry) error {
	if t.recordCell(e.Encoded.Stripe()).at == cellAbsent {
		return fmt.Errorf("stripe %d has no record: %w", e.Encoded.Stripe(), ErrStale)
	}
	v := t.find(e.Vid)
	if v == nil {
		return fmt.Errorf("vid %06x has no blocks: %w", e.Vid, ErrStale)
	}
	for i, sum := range e.CRCs {
		if c := v.cells[int(e.First)+i]; c.kind() != cellBad && (c.state() != Present || c.sum != sum) {
			return fmt.Errorf("block %d of vid %06x is not the one that was encoded: %w", int(e.First)+i, e.Vid, ErrStale)
		}
	}
	return nil
}

// mayChangeRecords accepts the repair of a record that is in use, and nothing else of it.
func (t *tables) mayChangeRecords(e *Entry) error {
	first, end := int(e.First), int(e.First+e.Count)
	switch e.Kind {
	case KindDelete:
		first, end = 0, BlocksPerObject
	case KindWrite:
		if c := t.recordCell(first); c.kind() == cellBad || c.plain() && c.sum == e.CRCs[0] {
			return nil
		}
	}
	live, _ := t.countCells()
	for i := first; i < end; i++ {
		if live[i] > 0 {
			return fmt.Errorf("%d blocks are in stripe %d: %w", live[i], i, ErrStripeInUse)
		}
	}
	return nil
}

// ofVDIs is the list of layers without RecordVid.
func (t *tables) ofVDIs() []*table {
	n, _ := t.search(RecordVid)
	return t.list[:n]
}

// recordCell needs the table of RecordVid in memory.
func (t *tables) recordCell(index int) cell {
	if v := t.find(RecordVid); v != nil {
		return v.cells[index]
	}
	return cell{}
}

// countCells counts the encoded blocks of each stripe, and the plain blocks, in the layers of VDIs.
// It needs all tables in memory.
func (t *tables) countCells() (live *[BlocksPerObject]int32, plain int) {
	live = new([BlocksPerObject]int32)
	for _, v := range t.ofVDIs() {
		for _, c := range v.cells {
			if c.kind() == cellEncoded {
				live[c.pointer().Stripe()]++
			} else if c.plain() {
				plain++
			}
		}
	}
	return live, plain
}

func (v *table) empty() bool {
	return !slices.ContainsFunc(v.cells[:], func(c cell) bool { return c.at != cellAbsent })
}
