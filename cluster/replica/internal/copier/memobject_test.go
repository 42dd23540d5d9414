package copier

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// content names the bytes of a block. The first three are twins: they have the same checksum.
type content uint8

const (
	twinA content = iota + 1
	twinB
	twinC
	ordinary
)

type sample struct {
	data   []byte
	crc    uint32
	digest Digest
}

var samples = func() (list [ordinary + 1]sample) {
	for c := twinA; c <= ordinary; c++ {
		data := bytes.Repeat([]byte{byte(c)}, objstore.BlockSize)
		if c != ordinary {
			data = data[:objstore.BlockSize-4]
			data = binary.LittleEndian.AppendUint32(data, objstore.Checksum(data))
		}
		list[c] = sample{data, objstore.Checksum(data), DigestOf(data)}
	}
	return list
}()

// memBlock is one block of a layer.
type memBlock struct {
	state   objstore.State
	content content // what was last written, even if it cannot be read any more
	encoded bool
	corrupt bool   // its table does not know yet that it cannot be read
	written uint64 // its age
}

func (b memBlock) plain() bool { return b.state == objstore.Present && !b.encoded }

// memLayer is one layer. It is a value, so that an assignment copies it.
type memLayer struct {
	gen     uint64
	version uint64
	merged  uint64
	blocks  [4]memBlock
}

// memObject is an object in memory, with what its group knows about it. It answers as objstore
// does, and is as imprecise: an installed layer gets the version of the whole object, ages are
// rounded up, and few entries are remembered.
type memObject struct {
	layers  map[objstore.Vid]memLayer
	version objstore.Number

	last      objstore.Number // the group's last entry
	recent    []span          // what its last entries have changed
	remembers int             // so many of them
	forgot    bool            // a copy has changed an object since before the first of them
	ageUnit   uint64

	lost      bool // its tables are
	laid      bool // a part has been installed, and the whole has not
	remote    bool // it cannot tell anything about its group's entries
	noDigests bool // as if none of its blocks could be read

	incoming  map[blockID]content
	described map[objstore.Vid]memLayer // by the source, with their ages; both ends share the map

	before      func() // is called before each answer
	digestReads int
}

// span is the blocks that an entry has changed, in whatever layer.
type span struct{ first, count int }

var memKey = objstore.MakeKey(1, 0)

func newMemObject() *memObject {
	return &memObject{layers: map[objstore.Vid]memLayer{}, last: objstore.Number{Term: 1}, remembers: 1024, ageUnit: 1,
		incoming: map[blockID]content{}, described: map[objstore.Vid]memLayer{}, before: func() {}}
}

// clone returns another replica with the same entries.
func (o *memObject) clone() *memObject {
	c := *o
	c.layers, c.recent, c.incoming = maps.Clone(o.layers), slices.Clone(o.recent), map[blockID]content{}
	return &c
}

// entry takes the group's next entry.
func (o *memObject) entry(changes span) (lsn uint64) {
	o.last.LSN++
	o.recent = append(o.recent, changes)
	o.recent = o.recent[max(0, len(o.recent)-o.remembers):]
	return o.last.LSN
}

// set is an entry that changes one block.
func (o *memObject) set(vid objstore.Vid, block int, b memBlock) {
	b.written = o.entry(span{block, 1})
	l, exists := o.layers[vid]
	if !exists {
		if b.state == objstore.Absent || b.state == objstore.Bad {
			return
		}
		l.gen = o.last.LSN
	}
	l.blocks[block], l.version = b, b.written
	o.layers[vid], o.version = l, o.last
}

func (o *memObject) write(vid objstore.Vid, block int, c content) {
	o.set(vid, block, memBlock{state: objstore.Present, content: c})
}

// remove is an entry that deletes a layer.
func (o *memObject) remove(vid objstore.Vid) {
	o.entry(span{0, objstore.BlocksPerObject})
	if _, exists := o.layers[vid]; exists {
		delete(o.layers, vid)
		o.version = o.last
	}
}

// merge is an entry that moves the blocks of a layer to another one, which keeps its own.
func (o *memObject) merge(vid, into objstore.Vid) {
	from, exists := o.layers[vid]
	if o.remove(vid); !exists {
		return
	}
	l, exists := o.layers[into]
	if !exists {
		l.gen = o.last.LSN
	}
	for i, b := range from.blocks {
		if l.blocks[i].state == objstore.Absent {
			l.blocks[i] = b
		}
	}
	l.version, l.merged = o.last.LSN, o.last.LSN
	o.layers[into] = l
}

// spoil makes a block unreadable without an entry. marked: it has arrived as bad in a copy.
func (o *memObject) spoil(vid objstore.Vid, block int, marked bool) {
	l := o.layers[vid]
	b := &l.blocks[block]
	if !b.plain() {
		return
	}
	if b.corrupt = !marked; marked {
		b.state = objstore.Bad
	}
	o.layers[vid] = l
}

// replaceWith installs another replica's object, and leaves the group's log as it is.
func (o *memObject) replaceWith(other *memObject) {
	o.layers, o.version, o.lost = maps.Clone(other.layers), other.version, false
	for vid, l := range o.layers {
		l.version = o.version.LSN
		o.layers[vid] = l
	}
	o.recent, o.forgot = nil, true
}

// takeOver is the first entry of a new term.
func (o *memObject) takeOver() {
	o.last.Term++
	o.entry(span{})
}

func (o *memObject) unreadable() bool { return o.lost || o.laid }

func blockError(vid objstore.Vid, block int, err error) error {
	return &objstore.BlockError{Key: memKey, Vid: vid, Block: block, Err: err}
}

func (o *memObject) Part(r objstore.Range) (u *objstore.Unit, more bool, err error) {
	o.before()
	if o.lost || o.laid && !r.Unfinished {
		return nil, false, blockError(0, 0, objstore.ErrDamaged)
	}
	u = &objstore.Unit{Key: memKey, Version: o.version}
	n := 0
	for _, vid := range slices.Sorted(maps.Keys(o.layers)) {
		if vid <= r.After || vid > r.To {
			continue
		}
		if n >= r.Blocks {
			return u, true, nil
		}
		l := o.layers[vid]
		v := objstore.UnitVersion{Vid: vid, Gen: l.gen, Same: r.Since > 0 && l.version <= r.Since}
		if !v.Same {
			v.Blocks = l.describe()
			n += max(1, len(v.Blocks))
			if r.Ages {
				o.described[vid] = l
			}
		}
		u.Versions = append(u.Versions, v)
	}
	if len(o.layers) == 0 || len(u.Versions) == 0 && r.After == 0 {
		return nil, false, nil
	}
	return u, false, nil
}

// describe uses an encoded block's content as its pointer.
func (l memLayer) describe() (list []objstore.UnitBlock) {
	for i, b := range l.blocks {
		bl := objstore.UnitBlock{Block: uint16(i), State: b.state}
		if b.state == objstore.Present {
			bl.CRC = samples[b.content].crc
		}
		if b.encoded {
			bl.Encoded = objstore.Pointer(b.content)
		}
		if b.state != objstore.Absent {
			list = append(list, bl)
		}
	}
	return list
}

func (o *memObject) Read(vid objstore.Vid, first int, dst []byte, crcs []uint32) error {
	o.before()
	if o.unreadable() {
		return blockError(vid, first, objstore.ErrDamaged)
	}
	l := o.layers[vid]
	list := l.blocks[first:][:len(crcs)]
	if slices.ContainsFunc(list, func(b memBlock) bool { return b.state != objstore.Present }) {
		return objstore.ErrStale
	}
	for i, b := range list {
		switch {
		case b.encoded:
			return objstore.ErrEncoded
		case b.corrupt:
			return blockError(vid, first+i, objstore.ErrChecksum)
		}
		copy(dst[i*objstore.BlockSize:], samples[b.content].data)
		crcs[i] = samples[b.content].crc
	}
	return nil
}

func (o *memObject) Digests(vid objstore.Vid, wanted *objstore.Blocks) (*Digests, error) {
	o.before()
	o.digestReads++
	d := new(Digests)
	if o.unreadable() || o.noDigests {
		return d, nil
	}
	for i, b := range o.layers[vid].blocks {
		if b.plain() && !b.corrupt && (wanted == nil || wanted[i]) {
			d[i] = samples[b.content].digest
		}
	}
	return d, nil
}

func (o *memObject) Ages(vid objstore.Vid) (*objstore.Ages, error) {
	o.before()
	l, exists := o.layers[vid]
	if !exists || o.unreadable() {
		return nil, nil
	}
	a := &objstore.Ages{Merged: l.merged}
	for i, b := range l.blocks {
		a.Written[i] = min((b.written+o.ageUnit-1)/o.ageUnit*o.ageUnit, l.version)
	}
	return a, nil
}

func (o *memObject) ChangedSince(lsn uint64) *objstore.Blocks {
	o.before()
	n := int(o.last.LSN) - int(lsn)
	if o.remote || n < 0 || n > len(o.recent) || o.forgot && n == len(o.recent) {
		return nil
	}
	changed := new(objstore.Blocks)
	for _, s := range o.recent[len(o.recent)-n:] {
		for i := range s.count {
			changed[s.first+i] = true
		}
	}
	return changed
}

func (o *memObject) LastEntry() uint64 {
	o.before()
	if o.remote {
		return 0
	}
	return o.last.LSN
}

func (o *memObject) Put(items []wire.CopyItem, data []byte, _ wire.Holder, _ bool) error {
	for i, it := range items {
		block := data[i*objstore.BlockSize:][:objstore.BlockSize]
		c := content(block[0])
		if !bytes.Equal(block, samples[c].data) || it.CRC != samples[c].crc {
			return objstore.ErrChecksum
		}
		o.incoming[blockID{it.Vid, it.Block}] = c
	}
	return nil
}

func (o *memObject) Install(u *objstore.Unit) error {
	if u == nil {
		u = &objstore.Unit{}
	}
	layers, err := o.build(u)
	if err == nil {
		o.layers, o.version, o.lost, o.laid = layers, u.Version, false, false
	}
	return err
}

func (o *memObject) Lay(part *objstore.Unit) error {
	layers, err := o.build(part)
	if err != nil {
		return err
	}
	if o.lost {
		clear(o.layers)
	}
	maps.Copy(o.layers, layers)
	o.lost, o.laid = false, true
	return nil
}

// build makes the layers of u from the blocks that were put, and from those that the object has. It
// checks checksums and generations, and nothing else.
func (o *memObject) build(u *objstore.Unit) (map[objstore.Vid]memLayer, error) {
	defer clear(o.incoming)
	layers := map[objstore.Vid]memLayer{}
	for _, v := range u.Versions {
		old, exists := o.layers[v.Vid]
		if v.Same {
			if o.lost || !exists || old.gen != v.Gen {
				return nil, fmt.Errorf("layer %d was not told: %w", v.Vid, objstore.ErrStale)
			}
			layers[v.Vid] = old
			continue
		}
		l := memLayer{gen: v.Gen, version: u.Version.LSN, merged: u.Version.LSN}
		for _, bl := range v.Blocks {
			b := memBlock{state: bl.State, content: content(bl.Encoded), encoded: bl.Encoded != 0}
			if c, came := o.incoming[blockID{v.Vid, bl.Block}]; came && bl.Plain() {
				b.content = c
			} else if bl.Plain() && !o.lost && old.blocks[bl.Block].plain() {
				b = old.blocks[bl.Block]
			}
			if bl.Plain() && (b.content == 0 || samples[b.content].crc != bl.CRC) {
				return nil, fmt.Errorf("block %d of layer %d is neither put nor there: %w", bl.Block, v.Vid, objstore.ErrStale)
			}
			l.blocks[bl.Block] = b
		}
		source, hasAges := o.described[v.Vid]
		for i := range l.blocks {
			l.blocks[i].written = l.version
			if hasAges {
				l.blocks[i].written, l.merged = source.blocks[i].written, source.merged
			}
		}
		layers[v.Vid] = l
	}
	return layers, nil
}
