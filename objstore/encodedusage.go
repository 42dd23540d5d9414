package objstore

import "encoding/binary"

// Totals is what all layers of a group hold (rule 18).
type Totals struct {
	Plain   int64 // bytes of VDIs' blocks that this store has
	Encoded int64 // bytes of VDIs' blocks that are in stripes
	Packed  int64 // what the latter take in data shards
	Records int64 // the number of stripes
}

// Totals does not access the drive.
func (g *Group) Totals() (t Totals) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for vid, u := range g.usage {
		if vid == RecordVid {
			t.Records = u.Present + u.Bad
			continue
		}
		t.Plain += (u.Present - u.Encoded) * BlockSize
		t.Encoded += u.Encoded * BlockSize
		t.Packed += u.Packed
	}
	return t
}

// TotalsIn is a group's Totals. held is false if the store does not have the group.
func (s *Store) TotalsIn(id GroupID) (t Totals, held bool) {
	if g := s.groupIfAny(id); g != nil {
		return g.Totals(), true
	}
	return t, false
}

// A group with encoded blocks has a second record in the catalog, behind its first. Older programs
// refuse its kind.
//
//	kind u8 | format u8 = 1 | zero u16 | group u32 | usages u32 | zero u32
//	{ vid u32 | zero u32 | encoded u64 | packed u64 } × usages
const (
	encodedFormat    = 1
	encodedHeadSize  = 16
	encodedUsageSize = 24
)

// appendEncodedUsage holds mu.
func (g *Group) appendEncodedUsage(b []byte) []byte {
	le := binary.LittleEndian
	var list []byte
	for vid, u := range g.usage {
		if u.Encoded != 0 || u.Packed != 0 {
			list = le.AppendUint64(le.AppendUint64(le.AppendUint64(list, uint64(vid)), uint64(u.Encoded)), uint64(u.Packed))
		}
	}
	if list == nil {
		return b
	}
	b = le.AppendUint32(append(b, catEncoded, encodedFormat, 0, 0), uint32(g.id))
	return append(le.AppendUint64(b, uint64(len(list)/encodedUsageSize)), list...)
}

// loadEncodedUsage is appendEncodedUsage's inverse. b has a head.
func (g *Group) loadEncodedUsage(b []byte) (int, error) {
	le := binary.LittleEndian
	n := encodedHeadSize + encodedUsageSize*int(le.Uint32(b[8:]))
	if b[1] != encodedFormat || len(b) < n {
		return 0, ErrFormat
	}
	for at := encodedHeadSize; at < n; at += encodedUsageSize {
		u := g.usage[le.Uint32(b[at:])]
		if u == nil {
			return 0, ErrFormat
		}
		u.Encoded, u.Packed = int64(le.Uint64(b[at+8:])), int64(le.Uint64(b[at+16:]))
	}
	g.s.annexes.Store(true)
	return n, nil
}
