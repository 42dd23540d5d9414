package objstore

import (
	"encoding/binary"
	"slices"
)

// A merge moves blocks to another layer. Their table remembers in which layer each was written
// (rule 34), so a block can be found in a copy of the group that has missed the merge.

// Source names the layer in which a block was written. 0: that is not known.
type Source uint64

func sourceOf(vid Vid, gen uint64) Source { return Source(gen<<25 | uint64(vid)) }

// sourcesMax is how many other layers a table can name. The sources of further blocks are not
// known.
const sourcesMax = 100

// sources are those of a table to which a merge has moved blocks.
type sources struct {
	of     [BlocksPerObject]uint8 // sourceOwn, sourceUnknown, or 1 + an index of layers
	layers [sourcesMax]Source
}

const (
	sourceOwn     = 0
	sourceUnknown = 255
)

// moved returns the source of a block that a merge has brought, and false for any other block.
func (s *stamps) moved(block int) (Source, bool) {
	if s.sources == nil || s.sources.of[block] == sourceOwn {
		return 0, false
	}
	if i := int(s.sources.of[block]) - 1; i < sourcesMax {
		return s.sources.layers[i], true
	}
	return 0, true
}

func (v *table) source(block int) Source {
	if from, moved := v.stamps.moved(block); moved || !v.stamps.traced {
		return from
	}
	return sourceOf(v.vid, v.gen)
}

// setSource notes that a merge has brought a block.
func (s *stamps) setSource(block int, from Source) {
	if s.sources == nil {
		s.sources = new(sources)
	}
	s.sources.of[block] = s.sources.index(from)
}

// index finds a place for a layer. If all are taken, it reuses one that no block refers to.
func (s *sources) index(from Source) uint8 {
	if from == 0 {
		return sourceUnknown
	}
	i := slices.Index(s.layers[:], from)
	if i < 0 {
		i = slices.Index(s.layers[:], 0)
	}
	if i < 0 {
		var used [256]bool
		for _, at := range s.of {
			used[at] = true
		}
		i = slices.Index(used[1:1+sourcesMax], false)
	}
	if i < 0 {
		return sourceUnknown
	}
	s.layers[i] = from
	return uint8(1 + i)
}

// Sources are stored as 1024 × u8 (of), and then 100 × u64 (layers).
const sourcesSize = BlocksPerObject + 8*sourcesMax

func (s *sources) append(b []byte) []byte {
	b = append(b, s.of[:]...)
	for _, from := range s.layers {
		b = binary.LittleEndian.AppendUint64(b, uint64(from))
	}
	return b
}

// parseSources reads sourcesSize bytes.
func parseSources(b []byte) *sources {
	s := &sources{of: [BlocksPerObject]uint8(b)}
	for i := range s.layers {
		s.layers[i] = Source(binary.LittleEndian.Uint64(b[BlocksPerObject+8*i:]))
	}
	return s
}

func (s *sources) clone() *sources {
	if s == nil {
		return nil
	}
	return new(*s)
}
