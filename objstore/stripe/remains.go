package stripe

import (
	"fmt"
	"slices"
)

// Remains collects what can still be read of a stripe's shards. A page is the unit in which shards
// get damaged. Each page is decoded by itself, so it does not matter in which shards the bad ones
// lie (E7).
type Remains struct {
	rec   *Record
	page  int        // bytes
	pages [][][]byte // by page and shard; nil: unknown
}

// NewRemains begins a collection with pages of the given size.
func (r *Record) NewRemains(page int) *Remains {
	m := &Remains{rec: r, page: page, pages: make([][][]byte, (r.ShardSize()+page-1)/page)}
	for i := range m.pages {
		m.pages[i] = make([][]byte, r.Code.Shards())
	}
	return m
}

// Add keeps complete pages of a shard, which begin at the offset off. It does not copy them, and
// does not replace pages that it has.
func (m *Remains) Add(shard, off int, data []byte) {
	at := off / m.page
	for page := range slices.Chunk(data, m.page) {
		if m.pages[at][shard] == nil {
			m.pages[at][shard] = page
		}
		at++
	}
}

// Has reports whether all pages of a shard were added.
func (m *Remains) Has(shard int) bool {
	return !slices.ContainsFunc(m.pages, func(parts [][]byte) bool { return parts[shard] == nil })
}

// read appends a range to dst. Each page is the shard's own, or is decoded from K others.
func (m *Remains) read(dst []byte, r Range) ([]byte, error) {
	for end := r.Off + r.Len; r.Off < end; {
		page, err := m.rec.Code.Reconstruct(m.pages[r.Off/m.page], r.Shard)
		if err != nil {
			return nil, fmt.Errorf("stripe %v page %d: %w", m.rec.Name, r.Off/m.page, err)
		}
		page = page[r.Off%m.page:]
		page = page[:min(len(page), end-r.Off)]
		dst, r.Off = append(dst, page...), r.Off+len(page)
	}
	return dst, nil
}

// Shard returns a complete shard that matches the record. If it succeeds for a shard, then every
// page is known of that shard or of K others.
func (m *Remains) Shard(shard int) ([]byte, error) {
	size := m.rec.ShardSize()
	data, err := m.read(make([]byte, 0, size), Range{shard, 0, size})
	if err != nil {
		return nil, err
	}
	return data, m.rec.CheckShard(shard, data)
}

// Block decodes the block at a place into dst. It must have the checksum crc (E5).
func (m *Remains) Block(place int, dst []byte, crc uint32) (err error) {
	var packed []byte
	for _, r := range m.rec.Ranges(place, 1) {
		if packed, err = m.read(packed, r); err != nil {
			return err
		}
	}
	return m.rec.Unpack(place, packed, dst, []uint32{crc})
}

// Lacking lists the shards that lack the first page at which a read of a block fails. It is empty
// if all pages of the block can be decoded.
func (m *Remains) Lacking(place int) []int {
	for _, r := range m.rec.Ranges(place, 1) {
		for _, parts := range m.pages[r.Off/m.page : (r.Off+r.Len-1)/m.page+1] {
			var lacking []int
			for shard, part := range parts {
				if part == nil {
					lacking = append(lacking, shard)
				}
			}
			if parts[r.Shard] == nil && len(lacking) > m.rec.Code.M {
				return lacking
			}
		}
	}
	return nil
}
