package objstore

import (
	"encoding/binary"
	"slices"
)

// layerHint says which layers an object may have, without its tables (rule 38). It may name too
// many, and never too few. The zero value says that nothing is known.
//
// It describes the tables of the object's last checkpoint, as object.sum does. Changed tables stay
// in memory until their checkpoint, so no entry has to update it.
//
// Its two parts complement each other. Generations grow with time, so newest rules out all
// snapshots since the object's last change. The vids of a VDI's snapshots are consecutive, so vids
// tells up to 64 of them apart.
type layerHint struct {
	newest uint64 // the highest generation
	vids   uint64 // a bit for each vid, modulo 64
}

// In the catalog, a hint ends a record of the kind catHinted: newest u64 | vids u64.
const hintSize = 16

func (h layerHint) append(b []byte) []byte {
	return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(b, h.newest), h.vids)
}

func parseHint(b []byte) layerHint {
	return layerHint{binary.LittleEndian.Uint64(b), binary.LittleEndian.Uint64(b[8:])}
}

func (h layerHint) known() bool { return h.vids != 0 }

func (h *layerHint) add(vid Vid, gen uint64) {
	h.newest, h.vids = max(h.newest, gen), h.vids|1<<(vid%64)
}

func (h layerHint) allows(layer VidGen) bool {
	return !h.known() || layer.Gen <= h.newest && h.vids&(1<<(layer.Vid%64)) != 0
}

func (t *tables) hint() (h layerHint) {
	for _, v := range t.list {
		h.add(v.vid, v.gen)
	}
	return h
}

// hint is unknown for a damaged object, which may have had further layers.
func (s *snapshot) hint() (h layerHint) {
	for _, k := range s.keys {
		if k.vid != 0 && !s.damaged {
			h.add(k.vid, k.gen)
		}
	}
	return h
}

// learnHint takes a missing hint from tables that were just read. Holds the group's mutex.
func (o *object) learnHint() {
	if !o.hint.known() && !o.damaged {
		o.hint = o.t.hint()
		o.g.s.hintsUnsaved.Add(1)
	}
}

// storedHint is what the checkpoint writes of a hint. Older programs refuse any.
func (c *checkpoint) storedHint(h layerHint) layerHint {
	if c.s.hints.Load() {
		return h
	}
	if h.known() {
		c.s.hintsUnsaved.Add(1)
	}
	return layerHint{}
}

// hintsDue reports whether the catalog is to be rewritten for the hints that it lacks after an
// upgrade. That waits until they concern an eighth of it, or the store closes. The caller holds
// running.
func (c *checkpointer) hintsDue() bool {
	s := c.s
	n := s.hintsUnsaved.Load()
	if n == 0 || !s.hints.Load() || 8*n*catObjectSize < c.catalog.end && !s.disk.closing() || s.Space().NearFull {
		return false
	}
	s.hintsUnsaved.Add(-n)
	return true
}

// MayHold is false if an object surely has none of these layers. It does not access the drive. The
// group's usage (rule 18) rules out layers that no object has. The object's tables decide the rest
// if they are in memory, and otherwise its hint does (rule 38).
func (g *Group) MayHold(key Key, layers []VidGen) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	o := g.objects[key]
	if o == nil {
		return g.dropped
	}
	if g.dropped || g.suspects > 0 || g.miscounted {
		return true
	}
	return slices.ContainsFunc(layers, func(layer VidGen) bool {
		u := g.usage[layer.Vid]
		return u != nil && u.Objects != 0 && o.mayHold(layer)
	})
}

// mayHold holds the group's mutex.
func (o *object) mayHold(layer VidGen) bool {
	if o.t != nil {
		return o.t.find(layer.Vid) != nil
	}
	return o.hint.allows(layer) || o.deferredLayer() == layer.Vid
}
