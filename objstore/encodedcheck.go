package objstore

import (
	"fmt"

	"github.com/sheepdog-go/sheepdog/objstore/stripe"
)

// storedRecord reads a record from an object's file, for the tools that look at a stopped store.
func storedRecord(f *objFile, c cell, buf []byte) (*stripe.Record, error) {
	if c.kind() != cellSlot {
		return nil, ErrNoRecord
	}
	if _, err := f.f.ReadAt(buf, int64(c.value())*BlockSize); err != nil {
		return nil, err
	}
	if Checksum(buf) != c.sum {
		return nil, ErrChecksum
	}
	return parseStripeRecord(f.o.key, buf)
}

// stripes checks that each encoded block has a record, and a place in it (rule 30).
func (c *checker) stripes(name string, t *tables, f *objFile, buf []byte) {
	type use struct{ blocks, places int }
	var used [BlocksPerObject]use
	for _, v := range t.list {
		for _, cl := range v.cells {
			if p := cl.pointer(); p != 0 {
				u := &used[p.Stripe()]
				u.blocks, u.places = u.blocks+1, max(u.places, p.Place()+1)
				c.sum.EncodedBlocks++
			}
		}
	}
	for i, u := range used {
		if u.blocks == 0 || c.isRewritten(f.o.key, RecordVid, i) {
			continue
		}
		r, err := storedRecord(f, t.recordCell(i), buf)
		if err == nil && u.places > r.Blocks() {
			err = fmt.Errorf("it has no place %d", u.places-1)
		}
		if err != nil {
			c.problem(name, "%d encoded blocks are in stripe %d: %v", u.blocks, i, err)
		}
	}
}

// describeRecord explains a record in words.
func describeRecord(f *objFile, c cell, buf []byte) string {
	r, err := storedRecord(f, c, buf)
	if err != nil {
		return fmt.Sprintf("BAD: %v", err)
	}
	return fmt.Sprintf("%v, code %v, %v, %d blocks in %d bytes, shards of %d bytes", r.Name, r.Code, r.Codec, r.Blocks(), r.PackedSize(), r.ShardSize())
}
