package objstore

import (
	"encoding/binary"
	"fmt"
	"slices"
)

// Unit is all versions of one object, without the bytes: what resync
// compares and then installs.
type Unit struct {
	Key      Key
	Version  Number
	Versions []UnitVersion // by vid
}

// UnitVersion is one version's blocks that are not Absent, by block.
type UnitVersion struct {
	Vid    Vid
	Gen    uint64
	Same   bool // it is as was told before (parts.go), and Blocks is empty
	Blocks []UnitBlock

	stamps stamps // they have values if Range.Ages asked for them, in all versions that are not Same
}

type UnitBlock struct {
	Block   uint16
	State   State
	CRC     uint32  // of a Present block
	Encoded Pointer // of a Present block that is in a stripe
}

// Unit describes an object; nil and no error if there is none.
func (g *Group) Unit(key Key) (*Unit, error) {
	o, unlock, err := g.lockLoaded(key)
	if err != nil || o == nil {
		return nil, err
	}
	defer unlock()
	if o.damaged {
		return nil, &BlockError{Group: g.id, Key: key, Err: ErrDamaged}
	}
	if !o.exists() {
		return nil, nil
	}
	u := &Unit{Key: key, Version: o.version}
	for _, v := range o.t.list {
		u.Versions = append(u.Versions, v.describe())
	}
	return u, nil
}

func (v *table) describe() UnitVersion {
	uv := UnitVersion{Vid: v.vid, Gen: v.gen}
	for b, c := range v.cells {
		if c.at != cellAbsent {
			uv.Blocks = append(uv.Blocks, c.describe(b))
		}
	}
	return uv
}

func (c cell) describe(block int) UnitBlock {
	ub := UnitBlock{Block: uint16(block), State: c.state()}
	if ub.State == Present {
		ub.CRC, ub.Encoded = c.sum, c.pointer()
	}
	return ub
}

// Block says what a version has for a block, whatever its parents have. Absent: it has nothing.
func (g *Group) Block(key Key, vid Vid, block int) (UnitBlock, error) {
	o, unlock, err := g.lockFor(key, need{chain: []VidGen{{Vid: vid}}})
	if err != nil || o == nil {
		return UnitBlock{}, err
	}
	defer unlock()
	if o.damaged {
		return UnitBlock{}, &BlockError{Group: g.id, Key: key, Err: ErrDamaged}
	}
	v := o.t.find(vid)
	if v == nil || block < 0 || block >= BlocksPerObject {
		return UnitBlock{}, nil
	}
	return v.cells[block].describe(block), nil
}

// lockLoaded returns the object with its tables in memory and the group
// locked, or nil with nothing locked.
func (g *Group) lockLoaded(key Key) (*object, func(), error) { return g.lockFor(key, needAll) }

// lockFor is lockLoaded for a caller that uses the cells of some tables only.
func (g *Group) lockFor(key Key, n need) (*object, func(), error) {
	return g.lockOrFail(key, n, false)
}

// lockOrFail is lockFor. With nowait it returns ErrWouldBlock instead of reading tables.
func (g *Group) lockOrFail(key Key, n need, nowait bool) (*object, func(), error) {
	if err := g.s.Err(); err != nil {
		return nil, nil, err
	}
	g.mu.Lock()
	for {
		if g.dropped {
			g.mu.Unlock()
			return nil, nil, fmt.Errorf("object %v: group %d: %w", key, g.id, ErrDropped)
		}
		o := g.objects[key]
		if o == nil {
			g.mu.Unlock()
			return nil, nil, nil
		}
		if o.has(n) {
			o.t.recent = true
			return o, g.mu.Unlock, nil
		}
		err := ErrWouldBlock
		if !nowait {
			err = g.s.load(o, n)
		}
		if err != nil {
			g.mu.Unlock()
			return nil, nil, err
		}
	}
}

// VersionOf is the number of the last entry that changed an object, whole or
// damaged; zero where there is none.
func (g *Group) VersionOf(key Key) Number {
	g.mu.Lock()
	defer g.mu.Unlock()
	if o := g.objects[key]; o != nil {
		return o.newest()
	}
	return Number{}
}

// Has says whether an object has a version of a vid. An object that cannot be read has none.
func (g *Group) Has(key Key, vid Vid) bool {
	o, unlock, err := g.lockFor(key, need{})
	if err != nil || o == nil {
		return false
	}
	defer unlock()
	return !o.damaged && o.t.find(vid) != nil
}

// Vids are those of which an object has a version, except RecordVid. An object that cannot be read
// has none.
func (g *Group) Vids(key Key) []Vid {
	o, unlock, err := g.lockFor(key, need{})
	if err != nil || o == nil {
		return nil
	}
	defer unlock()
	if o.damaged {
		return nil
	}
	layers := o.t.ofVDIs()
	list := make([]Vid, len(layers))
	for i, v := range layers {
		list[i] = v.vid
	}
	return list
}

// A unit on the wire:
//
//	 0  format   u32 = 1, 2 or 3
//	 4  crc      u32   CRC-32C of all that follows
//	 8  key      u64
//	16  term     u64 | lsn u64
//	32  versions u32 | zero u32
//	40  { vid u32 | blocks u32 | gen u64 | { block u16 | state u8 | zero u8 | crc u32 } × blocks } × versions
//
// Where blocks is unitSame, none follow: the version is as was told before.
//
// A unit has format 2 if, and only if, it has encoded blocks or RecordVid (level 3). An encoded
// block has 1 in place of the zero, and its pointer, a u32, behind the crc.
//
// Format 3 (level 6) is format 2 with stamps behind the blocks of each described version.
const (
	unitFormat      = 1
	unitFormat2     = 2
	unitFormat3     = 3
	unitHead        = 40
	unitVersionHead = 16
	unitBlockSize   = 8
	unitSame        = 1<<32 - 1
)

func (u *Unit) hasStamps() bool {
	return slices.ContainsFunc(u.Versions, func(v UnitVersion) bool { return v.stamps.at != nil })
}

func (u *Unit) format() uint32 {
	if u.hasStamps() {
		return unitFormat3
	}
	if u.concernsStripes() {
		return unitFormat2
	}
	return unitFormat
}

// Append appends the encoded unit.
func (u *Unit) Append(dst []byte) []byte {
	at := len(dst)
	dst = binary.LittleEndian.AppendUint32(dst, u.format())
	dst = binary.LittleEndian.AppendUint32(dst, 0)
	dst = binary.LittleEndian.AppendUint64(dst, uint64(u.Key))
	dst = binary.LittleEndian.AppendUint64(dst, u.Version.Term)
	dst = binary.LittleEndian.AppendUint64(dst, u.Version.LSN)
	dst = binary.LittleEndian.AppendUint32(dst, uint32(len(u.Versions)))
	dst = binary.LittleEndian.AppendUint32(dst, 0)
	for _, v := range u.Versions {
		dst = binary.LittleEndian.AppendUint32(dst, v.Vid)
		if v.Same {
			dst = binary.LittleEndian.AppendUint32(dst, unitSame)
		} else {
			dst = binary.LittleEndian.AppendUint32(dst, uint32(len(v.Blocks)))
		}
		dst = binary.LittleEndian.AppendUint64(dst, v.Gen)
		for _, b := range v.Blocks {
			dst = binary.LittleEndian.AppendUint16(dst, b.Block)
			dst = append(dst, byte(b.State), byte(min(b.Encoded, 1)))
			dst = binary.LittleEndian.AppendUint32(dst, b.CRC)
			if b.Encoded != 0 {
				dst = binary.LittleEndian.AppendUint32(dst, uint32(b.Encoded))
			}
		}
		if v.stamps.at != nil {
			dst = v.stamps.append(dst)
		}
	}
	binary.LittleEndian.PutUint32(dst[at+4:], Checksum(dst[at+8:]))
	return dst
}

// ParseUnit decodes a unit that takes all of b. What it accepts is valid:
// vids and blocks rise, states are known.
func ParseUnit(b []byte) (*Unit, error) {
	if len(b) < unitHead {
		return nil, fmt.Errorf("unit: %d bytes: %w", len(b), ErrFormat)
	}
	format := binary.LittleEndian.Uint32(b)
	if format < unitFormat || format > unitFormat3 {
		return nil, fmt.Errorf("unit: format %d is unknown: %w", format, ErrFormat)
	}
	if Checksum(b[8:]) != binary.LittleEndian.Uint32(b[4:]) {
		return nil, fmt.Errorf("unit: %w", ErrChecksum)
	}
	u := &Unit{
		Key:     Key(binary.LittleEndian.Uint64(b[8:])),
		Version: Number{binary.LittleEndian.Uint64(b[16:]), binary.LittleEndian.Uint64(b[24:])},
	}
	n := binary.LittleEndian.Uint32(b[32:])
	zero := binary.LittleEndian.Uint32(b[36:])
	b = b[unitHead:]
	for range n {
		v, used, ok := parseUnitVersion(b)
		if ok && format == unitFormat3 && !v.Same {
			v.stamps = parseStamps(b[used:])
			used, ok = used+v.stamps.size(), v.stamps.at != nil
		}
		if !ok {
			return nil, fmt.Errorf("unit %v: version %d: %w", u.Key, len(u.Versions), ErrFormat)
		}
		u.Versions = append(u.Versions, v)
		b = b[used:]
	}
	if len(b) != 0 || zero != 0 {
		return nil, fmt.Errorf("unit %v: %d bytes too many: %w", u.Key, len(b), ErrFormat)
	}
	if format != u.format() {
		return nil, fmt.Errorf("unit %v: its blocks do not suit format %d: %w", u.Key, format, ErrFormat)
	}
	return u, u.Validate()
}

func parseUnitVersion(b []byte) (v UnitVersion, n int, ok bool) {
	if len(b) < unitVersionHead {
		return v, 0, false
	}
	v.Vid, v.Gen = binary.LittleEndian.Uint32(b), binary.LittleEndian.Uint64(b[8:])
	count := int(binary.LittleEndian.Uint32(b[4:]))
	if count == unitSame {
		v.Same = true
		return v, unitVersionHead, true
	}
	if count > BlocksPerObject {
		return v, 0, false
	}
	n = unitVersionHead
	for range count {
		ub, used, ok := parseUnitBlock(b[n:])
		if !ok {
			return v, 0, false
		}
		v.Blocks, n = append(v.Blocks, ub), n+used
	}
	return v, n, true
}

func parseUnitBlock(b []byte) (ub UnitBlock, n int, ok bool) {
	if len(b) < unitBlockSize {
		return ub, 0, false
	}
	ub = UnitBlock{Block: binary.LittleEndian.Uint16(b), State: State(b[2]), CRC: binary.LittleEndian.Uint32(b[4:])}
	if b[3] != 1 || len(b) < unitBlockSize+4 {
		return ub, unitBlockSize, b[3] == 0
	}
	ub.Encoded = Pointer(binary.LittleEndian.Uint32(b[unitBlockSize:]))
	return ub, unitBlockSize + 4, ub.Encoded != 0
}

// Validate holds the refusals of a unit.
func (u *Unit) Validate() error {
	last, stamped := Vid(0), u.hasStamps()
	for _, v := range u.Versions {
		if v.Vid <= last || v.Vid > RecordVid || v.Vid == RecordVid && v.Gen != 0 {
			return fmt.Errorf("unit %v: vid %06x after %06x: %w", u.Key, v.Vid, last, ErrFormat)
		}
		last = v.Vid
		if v.Same && len(v.Blocks) > 0 {
			return fmt.Errorf("unit %v: vid %06x is the same and has blocks: %w", u.Key, v.Vid, ErrFormat)
		}
		if (v.stamps.at != nil) != (stamped && !v.Same) {
			return fmt.Errorf("unit %v: only some versions have stamps: %w", u.Key, ErrFormat)
		}
		next := 0
		for _, b := range v.Blocks {
			if int(b.Block) < next || b.Block >= BlocksPerObject || b.State == Absent || b.State > Bad || b.State != Present && b.CRC != 0 {
				return fmt.Errorf("unit %v: vid %06x block %d %v: %w", u.Key, v.Vid, b.Block, b.State, ErrFormat)
			}
			if b.Encoded != 0 && (b.State != Present || v.Vid == RecordVid || !b.Encoded.begins(1)) {
				return fmt.Errorf("unit %v: vid %06x block %d has pointer %08x: %w", u.Key, v.Vid, b.Block, uint32(b.Encoded), ErrFormat)
			}
			next = int(b.Block) + 1
		}
	}
	return nil
}
