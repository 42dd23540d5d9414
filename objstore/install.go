package objstore

import (
	"encoding/binary"
	"fmt"
	"slices"
)

// install replaces all versions of the object by the image's, or those that a
// part names. Holds the group's mutex.
func (o *object) install(im *image, p pos) {
	o.g.recent.forget()
	if im.flags&imageAfresh != 0 {
		o.dropAll(p)
	}
	old := slices.Clone(o.t.list)
	o.t.resolved = nil
	var cells []*[BlocksPerObject]cell
	for _, iv := range im.versions {
		if iv.same {
			cells = append(cells, nil)
			continue
		}
		c := new([BlocksPerObject]cell)
		v := o.t.find(iv.vid)
		for _, b := range iv.blocks {
			switch {
			case b.state == Zero:
				c[b.block] = cell{at: cellZero}
			case b.state == Bad:
				c[b.block] = cell{at: cellBad}
			case b.how == imageSlot:
				c[b.block] = cell{cellSlot | b.slot, b.sum}
			case b.how == imageEncoded:
				c[b.block] = cell{b.slot, b.sum}
			case v != nil && v.cells[b.block].plain() && v.cells[b.block].sum == b.sum:
				c[b.block] = v.cells[b.block]
				o.count(v, v.cells[b.block], -1)
				v.cells[b.block] = cell{} // moved, not freed
			default: // only in replay, where the block was lost meanwhile
				c[b.block] = cell{at: cellBad}
			}
		}
		cells = append(cells, c)
	}
	for _, v := range old {
		if !im.leaves(v.vid) {
			o.drop(v, p)
		}
	}
	for i, iv := range im.versions {
		if iv.same {
			continue
		}
		v := o.add(iv.vid, iv.gen)
		v.version, v.changed, v.stamps = im.version, true, iv.stamps.clone()
		o.g.s.noteStamps(v)
		for b, c := range cells[i] {
			if c.at != cellAbsent {
				o.set(v, b, c, p)
			}
		}
	}
	if im.flags&imageLay == 0 {
		o.version = im.version
		o.heal()
	}
}

// heal ends an object's being damaged: everything in it is new.
func (o *object) heal() {
	if !o.damaged {
		return
	}
	o.damaged = false
	o.g.suspects--
	if !o.wasWhole {
		o.g.miscounted = true
		o.g.s.counters.damaged.Add(-1)
		o.g.s.noteRepaired(o)
	}
	o.builder, o.wasWhole = nil, false
}

// DeleteObject removes an object that a resync source does not have.
func (g *Group) DeleteObject(key Key) error { return g.deleteObject(key, nil) }

// DeleteObjectAt is DeleteObject for an object that has to be at the number at
// which it was before, as InstallOver.
func (g *Group) DeleteObjectAt(key Key, was Number) error { return g.deleteObject(key, &was) }

func (g *Group) deleteObject(key Key, was *Number) error {
	for {
		o, unlock, err := g.lockLoaded(key)
		if err != nil || o == nil {
			return err
		}
		if g.dropped || !o.exists() {
			unlock()
			return nil
		}
		if was != nil && o.version != *was {
			unlock()
			return fmt.Errorf("delete object %v: it was at %v and is at %v: %w", key, *was, o.version, ErrStale)
		}
		pl, err := g.s.journal.appendBody(recDelete, g.id, binary.LittleEndian.AppendUint64(nil, uint64(key)))
		if err == nil {
			g.willChange(pl)
			o.willChange()
			o.clear(pl.pos)
		}
		unlock()
		if err == nil {
			return g.recount()
		}
		if err != errNoRoom {
			return err
		}
		if err := g.s.journal.waitRoom(); err != nil {
			return err
		}
	}
}

// clear drops all versions.
func (o *object) clear(p pos) {
	o.g.recent.forget()
	o.g.hidesChanges = true
	o.dropAll(p)
	o.heal()
}

func (o *object) dropAll(p pos) {
	for _, v := range slices.Clone(o.t.list) {
		o.drop(v, p)
	}
}
