package objstore

import (
	"cmp"
	"encoding/binary"
	"slices"
)

// image is an installed object, or a part of one, as the journal has it: a unit with
// slots. Blocks that follow each other, in slots that do too, are one run. A whole
// object has to fit a segment of 32 MiB: that is 2,000 versions of all blocks where no
// slot follows another, and 8,100 where all do.
//
//	 0  key      u64
//	 8  birth    u64   of the object's file; 0 if no slot is named
//	16  term     u64 | lsn u64
//	32  versions u32 | flags u32
//	40  { vid u32 | runs u32 (unitSame: none, it is the same) | gen u64 |
//	      { block u16 | count u16 | state u8 | how u8 | zero u16 | slot u32 |
//	        crc u32 × count, of Present blocks } × runs } × versions
//
// With the flag imageStamped, stamps follow the runs of each version that is not the same.
// With the flag imageSummed, the SecondSum of the blocks in slots follows, a u32.
type image struct {
	key      Key
	birth    uint64
	version  Number
	flags    uint32
	versions []imageVersion // by vid

	secondSum SecondSum
}

type imageVersion struct {
	vid    Vid
	gen    uint64
	same   bool // as it is at this point of the journal; it has no blocks here
	blocks []imageBlock
	stamps stamps
}

// Flags of an image that is a part of an object (parts.go). They, and same, need level 2.
const (
	imageLay    = 1 // versions that it does not name stay, and the object counts as damaged
	imageAfresh = 2 // all that the object had goes
)

// Flags of any image. They need level 6.
const (
	imageSummed  = 4
	imageStamped = 8
)

// leaves says that a version which the object has stays as it is.
func (im *image) leaves(vid Vid) bool {
	i, named := slices.BinarySearchFunc(im.versions, vid, func(v imageVersion, vid Vid) int { return cmp.Compare(v.vid, vid) })
	if named {
		return im.versions[i].same
	}
	return im.flags&imageLay != 0
}

type imageBlock struct {
	block uint16
	state State
	how   uint8
	sum   uint32
	slot  uint32
}

const (
	imageNone = 0 // no bytes
	imageSlot = 1 // in the slot
	imageKeep = 2 // where the object's version has it at this point of the journal
	// imageEncoded has the pointer in place of the slot. From level 3 on.
	imageEncoded = 3

	imageRunHead = 12
)

// advances says that the next block of a run has the next slot, or the next pointer.
func (b imageBlock) advances() bool { return b.how == imageSlot || b.how == imageEncoded }

// follows says that b may be in the same run as a, which stands before it.
func (b imageBlock) follows(a imageBlock) bool {
	return b.block == a.block+1 && b.state == a.state && b.how == a.how && (!b.advances() || b.slot == a.slot+1)
}

func (im *image) append(b []byte) []byte {
	b = binary.LittleEndian.AppendUint64(b, uint64(im.key))
	b = binary.LittleEndian.AppendUint64(b, im.birth)
	b = binary.LittleEndian.AppendUint64(b, im.version.Term)
	b = binary.LittleEndian.AppendUint64(b, im.version.LSN)
	b = binary.LittleEndian.AppendUint32(b, uint32(len(im.versions)))
	b = binary.LittleEndian.AppendUint32(b, im.flags)
	for _, v := range im.versions {
		b = binary.LittleEndian.AppendUint32(b, v.vid)
		at := len(b)
		b = binary.LittleEndian.AppendUint32(b, 0)
		b = binary.LittleEndian.AppendUint64(b, v.gen)
		runs := uint32(0)
		for i := 0; i < len(v.blocks); runs++ {
			k, n := v.blocks[i], 1
			for i+n < len(v.blocks) && v.blocks[i+n].follows(v.blocks[i+n-1]) {
				n++
			}
			b = binary.LittleEndian.AppendUint16(b, k.block)
			b = binary.LittleEndian.AppendUint16(b, uint16(n))
			b = append(b, byte(k.state), k.how, 0, 0)
			b = binary.LittleEndian.AppendUint32(b, k.slot)
			for _, k := range v.blocks[i : i+n] {
				if k.state == Present {
					b = binary.LittleEndian.AppendUint32(b, k.sum)
				}
			}
			i += n
		}
		if v.same {
			runs = unitSame
		} else if im.flags&imageStamped != 0 {
			b = v.stamps.append(b)
		}
		binary.LittleEndian.PutUint32(b[at:], runs)
	}
	if im.flags&imageSummed != 0 {
		b = binary.LittleEndian.AppendUint32(b, uint32(im.secondSum))
	}
	return b
}

func parseImage(b []byte) (im image, ok bool) {
	if len(b) < unitHead {
		return im, false
	}
	im.key = Key(binary.LittleEndian.Uint64(b))
	im.birth = binary.LittleEndian.Uint64(b[8:])
	im.version = Number{binary.LittleEndian.Uint64(b[16:]), binary.LittleEndian.Uint64(b[24:])}
	n := binary.LittleEndian.Uint32(b[32:])
	im.flags = binary.LittleEndian.Uint32(b[36:])
	b = b[unitHead:]
	for range n {
		if len(b) < unitVersionHead {
			return im, false
		}
		v := imageVersion{vid: binary.LittleEndian.Uint32(b), gen: binary.LittleEndian.Uint64(b[8:])}
		runs := binary.LittleEndian.Uint32(b[4:])
		if v.same = runs == unitSame; v.same {
			runs = 0
		}
		b = b[unitVersionHead:]
		for range runs {
			used, ok := v.parseRun(b)
			if !ok {
				return im, false
			}
			b = b[used:]
		}
		if im.flags&imageStamped != 0 && !v.same {
			if v.stamps = parseStamps(b); v.stamps.at == nil {
				return im, false
			}
			b = b[v.stamps.size():]
		}
		im.versions = append(im.versions, v)
	}
	if im.flags&imageSummed != 0 {
		if len(b) < 4 {
			return im, false
		}
		im.secondSum, b = SecondSum(binary.LittleEndian.Uint32(b)), b[4:]
	}
	return im, len(b) == 0 && im.flags <= imageLay|imageAfresh|imageSummed|imageStamped
}

// parseRun adds the run with which b begins, whose blocks come after those that are there.
func (v *imageVersion) parseRun(b []byte) (used int, ok bool) {
	if len(b) < imageRunHead {
		return 0, false
	}
	first, count := int(binary.LittleEndian.Uint16(b)), int(binary.LittleEndian.Uint16(b[2:]))
	k := imageBlock{block: uint16(first), state: State(b[4]), how: b[5], slot: binary.LittleEndian.Uint32(b[8:])}
	if n := len(v.blocks); n > 0 && (k.block <= v.blocks[n-1].block || k.follows(v.blocks[n-1])) {
		return 0, false
	}
	used = imageRunHead
	if k.state == Present {
		used += 4 * count
	}
	if count == 0 || first+count > BlocksPerObject || len(b) < used || k.state == Absent || k.state > Bad || b[6]|b[7] != 0 {
		return 0, false
	}
	switch {
	case k.state == Present && k.how == imageSlot:
		_, n, inChunk := slotPlace(k.slot)
		ok = inChunk && n+count <= BlocksPerObject
	case k.state == Present && k.how == imageEncoded:
		ok = Pointer(k.slot).begins(1) && Pointer(k.slot+uint32(count)-1).begins(1)
	case k.state == Present:
		ok = k.how == imageKeep && k.slot == 0
	default:
		ok = k.how == imageNone && k.slot == 0
	}
	if !ok {
		return 0, false
	}
	for i := range count {
		k.block = uint16(first + i)
		if k.state == Present {
			k.sum = binary.LittleEndian.Uint32(b[imageRunHead+4*i:])
		}
		v.blocks = append(v.blocks, k)
		if k.advances() {
			k.slot++
		}
	}
	return used, true
}
