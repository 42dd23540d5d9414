package replica

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// This file finds the blocks of an object that a disputing copy has, and the group has lost (R40).
// The preview of a force and the force itself both go by it.
//
// Either side may have merged deleted snapshots that the other has not. So it compares stacks
// instead of layers: a VDI's own layer, with the deleted ones directly beneath it.

// objectPair is one object in our copy, and in a disputing one.
type objectPair struct {
	key          objstore.Key
	ours, theirs *olderObject
	since        uint64 // both have the entries up to here
	flushed      uint64 // theirs are known to be flushed up to here
}

// stackBlock is a block as a stack of layers shows it.
type stackBlock struct {
	objstore.UnitBlock
	layer           objstore.VidGen // that has it, unless it is absent
	written, merged uint64          // upper bounds, as in objstore.Ages
	unit            uint64          // to whose multiples written may be rounded up
}

// writtenAfter reports whether a guest has surely written the block after an entry. Encoding renews
// a block's age too.
func (b *stackBlock) writtenAfter(lsn uint64) bool {
	return b.Encoded == 0 && b.written > lsn && b.written > (lsn+b.unit-1)/b.unit*b.unit
}

// stackOf lists a VDI's layer and those beneath it, down to one that ends the stack. all also has
// those that the group has merged while an older copy was away (H7). lowest: nothing is beneath.
func stackOf(m *state.Map, v *state.VDI, ends func(*state.VDI) bool) (current, all []objstore.VidGen, lowest bool) {
	d := v
	for ; d != nil && (d == v || !ends(d)); d = m.VDI(d.Parent) {
		current = append(current, objstore.VidGen{Vid: d.Vid, Gen: d.Gen})
		for _, l := range m.Merged {
			if l.Into == d.Vid {
				all = append(all, objstore.VidGen{Vid: l.Vid, Gen: l.Gen})
			}
		}
	}
	all = append(all, current...)
	slices.SortFunc(all, func(a, b objstore.VidGen) int { return cmp.Compare(b.Gen, a.Gen) })
	return current, all, d == nil
}

// through resolves all blocks. It returns nil if the object has no layer of the stack.
func (o *olderObject) through(stack []objstore.VidGen) (blocks []stackBlock, _ error) {
	if o.unit == nil {
		return nil, nil
	}
	for _, layer := range stack {
		i := slices.IndexFunc(o.unit.Versions, func(v objstore.UnitVersion) bool { return v.Vid == layer.Vid && v.Gen == layer.Gen })
		if i < 0 {
			continue
		}
		ages, err := o.Ages(layer.Vid)
		if err != nil || ages == nil {
			return nil, cmp.Or(err, errLater)
		}
		if blocks == nil {
			blocks = make([]stackBlock, objstore.BlocksPerObject)
		}
		unit := ages.Unit()
		for b, above := range blocks {
			if above.State == objstore.Absent {
				blocks[b] = stackBlock{blockOf(&o.unit.Versions[i], uint16(b)), layer,
					max(above.written, ages.Written[b]), max(above.merged, ages.Merged), max(above.unit, unit)}
			}
		}
	}
	return blocks, nil
}

// eachLost calls f with their version of each block of a VDI that we lack. rewritten says that ours
// may be a later write.
func (p *objectPair) eachLost(m *state.Map, v *state.VDI, ends func(*state.VDI) bool, f func(theirs *stackBlock, rewritten bool) error) error {
	current, all, lowest := stackOf(m, v, ends)
	theirs, err := p.theirs.through(all)
	if err != nil || theirs == nil {
		return err
	}
	ours, err := p.ours.through(current)
	if err != nil {
		return err
	}
	if ours == nil {
		ours = make([]stackBlock, objstore.BlocksPerObject)
	}
	size := v.Size - min(v.Size, uint64(p.key.Index())*objstore.ObjectSize) // it may have shrunk
	for b := range min((size+objstore.BlockSize-1)/objstore.BlockSize, objstore.BlocksPerObject) {
		our, their := &ours[b], &theirs[b]
		if their.State == objstore.Absent && (!lowest || their.written <= p.since) { // otherwise it was discarded
			continue
		}
		lost, err := p.isLost(v, our, their)
		if lost && err == nil {
			err = f(their, our.written > p.since)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// isLost judges one block of a VDI.
func (p *objectPair) isLost(v *state.VDI, our, their *stackBlock) (bool, error) {
	same := our.State == their.State && our.CRC == their.CRC || their.State == objstore.Absent && our.State == objstore.Zero
	if their.written <= p.since { // we lack it only if we have lost a merge, or the object
		// A merge forgets when a block was discarded.
		discarded := our.State == objstore.Absent && our.merged > p.since && their.merged <= p.since
		return !same && our.written <= p.since && !discarded && their.State != objstore.Bad && our.State != objstore.Bad, nil
	}
	// A later write gives way only to what is surely a flushed write of the same disk.
	if p.isRewritten(our, their) && (!their.writtenAfter(p.since) || their.written > p.flushed || their.State == objstore.Bad ||
		their.layer.Vid != v.Vid && their.layer.Gen < v.Disk) {
		return false, nil
	}
	if !same || their.State != objstore.Present {
		return !same, nil
	}
	// Equal checksums prove nothing (R20), and ours may be in a stripe that was freed.
	a, err := p.ours.write(our.layer.Vid, our.UnitBlock)
	if err != nil {
		return false, err
	}
	b, err := p.theirs.write(their.layer.Vid, their.UnitBlock)
	return b != nil && (a == nil || !bytes.Equal(a.Data, b.Data)), err
}

// isRewritten reports whether a guest has surely written our block since the copies parted. If its
// age cannot tell, a newer layer does, unless a merge may have moved either block.
func (p *objectPair) isRewritten(our, their *stackBlock) bool {
	if our.writtenAfter(p.since) {
		return true
	}
	return our.State != objstore.Absent && their.State != objstore.Absent && our.written > p.since &&
		our.layer.Gen > their.layer.Gen && max(our.merged, their.merged) <= p.since
}

// hasUnknownWrites reports whether they have written to a layer that the map has forgotten.
func (p *objectPair) hasUnknownWrites(m *state.Map) (bool, error) {
	for _, v := range p.theirs.unit.Versions {
		if d := m.VDI(v.Vid); v.Vid == objstore.RecordVid || d != nil && d.Gen == v.Gen {
			continue
		}
		if ages, err := p.theirs.Ages(v.Vid); err != nil || ages != nil && slices.Max(ages.Written[:]) > p.since {
			return true, err
		}
	}
	return false, nil
}

// entryFor makes the entry that gives a VDI their block. One that they cannot read becomes bad,
// since ours is known to be outdated.
func (p *objectPair) entryFor(v *state.VDI, their *stackBlock) (*objstore.Entry, error) {
	en := &objstore.Entry{Kind: objstore.KindBad}
	switch their.State {
	case objstore.Absent, objstore.Zero:
		en.Kind = objstore.KindZero
	case objstore.Present:
		write, err := p.theirs.write(their.layer.Vid, their.UnitBlock)
		if err != nil {
			return nil, err
		}
		en = cmp.Or(write, en)
	}
	en.Key, en.Vid, en.Gen, en.First, en.Count = p.key, v.Vid, v.Gen, their.Block, 1
	en.SumData()
	return en, nil
}
