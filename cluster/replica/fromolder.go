package replica

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/copier"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/stripe"
)

// A copy that is not in sync may have the last good copy of a block. So the primary repairs from it
// before a resync overwrites it, or before its node deletes it (R34).

// olderObject is an object in a copy that is not in sync. It does not change while it is used.
type olderObject struct {
	object
	g      *group
	common uint64 // that copy had the group's entries up to here; 0: not known
	// disowned says that its versions prove nothing. A resync leaves common at 0 instead.
	disowned bool

	described bool
	unit      *objstore.Unit // nil: the copy has no such object, or has lost its tables
	layers    map[objstore.Vid]*objstore.Ages
	gone      map[int]bool         // the stripes of which too few shards are left
	holders   map[int]*state.Group // of the stripes whose shards were searched for
}

// agesOf is Ages, which it asks for once.
func (o *olderObject) agesOf(vid objstore.Vid) (*objstore.Ages, error) {
	if a, known := o.layers[vid]; known {
		return a, nil
	}
	a, err := o.Ages(vid)
	if err != nil {
		return nil, err
	}
	if o.layers == nil {
		o.layers = map[objstore.Vid]*objstore.Ages{}
	}
	o.layers[vid] = a
	return a, nil
}

// describe reads all tables at first use.
func (o *olderObject) describe(r objstore.Range) error {
	for more := !o.described; more; r = behind(r, o.unit) {
		var part *objstore.Unit
		var err error
		switch part, more, err = o.Part(r); {
		case isBad(err):
			o.unit = nil
		case err != nil:
			o.unit = nil
			return err
		case o.unit == nil:
			o.unit = part
		case part != nil:
			o.unit.Versions = append(o.unit.Versions, part.Versions...)
		}
	}
	o.described = true
	return nil
}

// blockOf is what a layer has for a block.
func blockOf(v *objstore.UnitVersion, block uint16) objstore.UnitBlock {
	i, ok := slices.BinarySearchFunc(v.Blocks, block, func(b objstore.UnitBlock, block uint16) int { return int(b.Block) - int(block) })
	if !ok {
		return objstore.UnitBlock{Block: block}
	}
	return v.Blocks[i]
}

// currentLayer is what the in-sync replicas know about a layer, taken together.
type currentLayer struct {
	ours objstore.UnitVersion
	ages objstore.Ages
	crcs map[uint16]uint32 // a block that a resync has marked as bad has none on that replica
	// silent is the error of a replica that did not answer. It may know more.
	silent error
}

// layerOf describes one layer of one copy. Its ages are nil if the copy cannot.
func layerOf(o object, vid objstore.Vid) (v objstore.UnitVersion, a *objstore.Ages, err error) {
	u, _, err := o.Part(copier.OneLayer(vid))
	if isBad(err) {
		return v, nil, nil
	}
	if err != nil || u == nil {
		return v, nil, err
	}
	i := slices.IndexFunc(u.Versions, func(v objstore.UnitVersion) bool { return v.Vid == vid })
	if i < 0 {
		return v, nil, nil
	}
	a, err = o.Ages(vid)
	return u.Versions[i], a, err
}

// add takes one replica's word. Each age is an upper bound, so the lowest holds.
func (c *currentLayer) add(v *objstore.UnitVersion, a *objstore.Ages) {
	c.ages.Merged = min(c.ages.Merged, a.Merged)
	for b, lsn := range a.Written {
		c.ages.Written[b], c.ages.Sources[b] = min(c.ages.Written[b], lsn), cmp.Or(c.ages.Sources[b], a.Sources[b])
	}
	for _, bl := range v.Blocks {
		if bl.State == objstore.Present {
			c.crcs[bl.Block] = bl.CRC
		}
	}
}

// currentLayer asks all in-sync replicas: ours may lack a checksum or a stamp that another has.
// nil: we have no such layer.
func (h *healer) currentLayer(ctx context.Context, key objstore.Key, vid objstore.Vid) (*currentLayer, error) {
	here, there, err := h.t.object(ctx, key)
	if err != nil {
		return nil, err
	}
	ours, ages, err := layerOf(here, vid)
	if err != nil || ages == nil {
		return nil, err
	}
	c := &currentLayer{ours: ours, ages: *ages, crcs: map[uint16]uint32{}}
	c.add(&ours, ages)
	h.t.Inspect(func(View) {
		there = slices.DeleteFunc(there, func(o *objectThere) bool { return o.m.suspected() })
	})
	for _, o := range there {
		if theirs, ages, err := layerOf(o, vid); err != nil {
			c.silent = err
		} else if ages != nil && theirs.Gen == ours.Gen {
			c.add(&theirs, ages)
		}
	}
	return c, nil
}

// repairFromOlder repairs those of a layer's bad blocks whose current version the older copy has,
// and counts them. errLater says that a block could not be examined now.
func (h *healer) repairFromOlder(ctx context.Context, key objstore.Key, old *olderObject, vid objstore.Vid, blocks []uint16) (repaired int, err error) {
	if old.common == 0 {
		return 0, nil
	}
	if err := old.describe(h.e.layers(copyPart)); err != nil || old.unit == nil {
		return 0, err
	}
	list, end, later := h.beginRepairs(ctx, key, vid, blocks)
	defer end()
	if len(list) == 0 {
		return 0, later
	}
	now, err := h.currentLayer(ctx, key, vid)
	if err != nil || now == nil {
		return 0, err
	}
	if d := h.e.agreed().VDI(vid); vid != objstore.RecordVid && (d == nil || d.Gen != now.ours.Gen) {
		return 0, nil // no entry can name the layer
	}
	for _, bad := range list {
		was := blockOf(&now.ours, uint16(bad.Block))
		if was.State != objstore.Bad && !was.Plain() {
			continue
		}
		en, err := old.current(now, was.Block)
		if err != nil {
			return repaired, err
		}
		if en == nil {
			continue
		}
		if err := h.replaceBlock(bad, was, *en); err != nil {
			return repaired, err
		}
		repaired++
	}
	if repaired > 0 {
		h.e.log.Info("repaired bad blocks from an older copy", "group", h.id, "object", key.String(), "blocks", repaired)
	}
	if repaired < len(list) && now.silent != nil {
		return repaired, now.silent
	}
	return repaired, later
}

// beginRepairs is beginRepair for several blocks. It leaves out those of which the in-sync replicas
// may have different versions at the moment (R16), and returns errLater then.
func (h *healer) beginRepairs(ctx context.Context, key objstore.Key, vid objstore.Vid, blocks []uint16) (list []*objstore.BlockError, end func(), err error) {
	var ends []func()
	end = func() {
		for _, f := range ends {
			f()
		}
	}
	for _, b := range blocks {
		bad := &objstore.BlockError{Group: objstore.GroupID(h.id), Key: key, Vid: vid, Block: int(b), Err: objstore.ErrChecksum}
		list, ends = append(list, bad), append(ends, h.beginRepair(bad))
	}
	if err := h.t.awaitCommit(ctx, key); err != nil {
		return nil, end, err
	}
	h.t.Inspect(func(v View) {
		list = slices.DeleteFunc(list, func(bad *objstore.BlockError) bool { return !v.Serves || v.isChanging(key, bad.Block, 1) })
	})
	if len(list) < len(blocks) {
		err = errLater
	}
	return list, end, err
}

// current returns an entry with the kind and the data that repair a block. nil: nothing proves that
// the older copy has its current version.
func (o *olderObject) current(now *currentLayer, block uint16) (*objstore.Entry, error) {
	crc, hasCRC := now.crcs[block]
	switch {
	case now.ages.Written[block] > o.common:
		return nil, nil
	case now.ages.Merged > o.common:
		return o.inAnyLayer(now, block)
	}
	is := objstore.UnitBlock{Block: block}
	if i := slices.IndexFunc(o.unit.Versions, func(v objstore.UnitVersion) bool { return v.Vid == now.ours.Vid }); i >= 0 {
		ages, err := o.agesOf(now.ours.Vid)
		if err != nil || o.unit.Versions[i].Gen != now.ours.Gen {
			return nil, err
		}
		if !copier.UnchangedSince(ages, block, o.common) {
			return o.inAnyLayer(now, block) // it may have taken a merge that the group lacks
		}
		is = blockOf(&o.unit.Versions[i], block)
	} else if !o.untouched() {
		return o.inAnyLayer(now, block)
	}
	switch {
	case is.State == objstore.Present && (!hasCRC || is.CRC == crc):
		return o.write(now.ours.Vid, is)
	case hasCRC:
		return nil, nil
	// An object that was written off has bad blocks also where it had no data.
	case is.State == objstore.Absent:
		return &objstore.Entry{Kind: objstore.KindTrim}, nil
	case is.State == objstore.Zero:
		return &objstore.Entry{Kind: objstore.KindZero}, nil
	}
	return nil, nil
}

// untouched reports that the object has taken no entry that the group lacks.
func (o *olderObject) untouched() bool { return o.unit.Version.LSN <= o.common }

// inAnyLayer finds a block that a merge may have moved to another layer on either side. It is older
// than the copy, so it is the one that has the same source there. Where tables do not know sources,
// it is certain only if all layers with its checksum agree.
func (o *olderObject) inAnyLayer(now *currentLayer, block uint16) (found *objstore.Entry, err error) {
	crc, hasCRC := now.crcs[block]
	for i := range o.unit.Versions {
		v := &o.unit.Versions[i]
		is := blockOf(v, block)
		if v.Vid == objstore.RecordVid || is.State != objstore.Bad && (is.State != objstore.Present || hasCRC && is.CRC != crc) {
			continue
		}
		ages, err := o.agesOf(v.Vid)
		if err != nil || ages == nil {
			return nil, err
		}
		ours, theirs := now.ages.Sources[block], ages.Sources[block]
		known := ours != 0 && theirs != 0
		if known && ours != theirs {
			continue
		}
		if is.State == objstore.Bad || ages.Written[block] > o.common || !known && !(hasCRC && o.untouched()) {
			return nil, nil
		}
		en, err := o.write(v.Vid, is)
		if err != nil || en == nil || found != nil && !bytes.Equal(found.Data, en.Data) {
			return nil, err
		}
		found = en
	}
	return found, nil
}

// write reads a block for a repair. nil: it is bad here too.
func (o *olderObject) write(vid objstore.Vid, is objstore.UnitBlock) (*objstore.Entry, error) {
	en := &objstore.Entry{Kind: objstore.KindWrite, Data: make([]byte, objstore.BlockSize)}
	block := int(is.Block)
	if is.Encoded != 0 { // its record comes first
		vid, block = objstore.RecordVid, is.Encoded.Stripe()
	}
	switch err := o.Read(vid, block, en.Data, make([]uint32, 1)); {
	case isBad(err) || copier.NotPlain(err):
		return nil, nil
	case err != nil:
		return nil, err
	case is.Encoded == 0:
		return en, nil
	}
	if ok, err := o.decode(is, en.Data); !ok {
		return nil, err
	}
	return en, nil
}

// decode replaces a stripe's record with one of its blocks. The group may have freed the stripe
// since, so a shard that its holder lacks is not waited for. A holder that does not answer is.
func (o *olderObject) decode(is objstore.UnitBlock, buf []byte) (ok bool, _ error) {
	rec, err := stripe.ParseRecord(bytes.Clone(buf))
	sg := o.g.e.agreed().Group(o.g.id)
	if err != nil || o.gone[is.Encoded.Stripe()] || sg == nil || len(sg.Holders) != rec.Code.Shards() {
		return false, nil
	}
	d := decoder{g: o.g, ctx: o.g.e.ctx, sg: cmp.Or(o.holders[is.Encoded.Stripe()], sg), rec: rec, mayBeFreed: true}
	err = d.read(is.Encoded.Place(), buf, []uint32{is.CRC})
	if errors.Is(err, errStripeLost) && d.sg == sg {
		if d.sg, err = o.g.findShards(sg, rec); err != nil {
			return false, err
		}
		if o.holders == nil {
			o.holders = map[int]*state.Group{}
		}
		o.holders[is.Encoded.Stripe()] = d.sg
		err = d.read(is.Encoded.Place(), buf, []uint32{is.CRC})
	}
	if !errors.Is(err, errStripeLost) {
		return err == nil, err
	}
	if o.gone == nil {
		o.gone = map[int]bool{}
	}
	o.gone[is.Encoded.Stripe()] = !MetCorruptShard(err) // its other pages may be good
	return false, nil
}

// spare has a copier look after what the other end has of the blocks that are bad here.
func (h *healer) spare(c *copier.Config, there *objectThere) {
	ctx, key, old := there.ctx, there.key, h.t.older(there, c.Common, false)
	// If a block cannot be repaired now, the replica keeps it, or it is set aside.
	notNow := func(err error) error {
		if errors.Is(err, errLater) || errors.Is(err, errNoRoom) {
			return nil
		}
		return err
	}
	c.Repair = func(vid objstore.Vid, blocks []uint16) error {
		_, err := h.repairFromOlder(ctx, key, old, vid, blocks)
		return notNow(err)
	}
	c.SetAside = func(vid objstore.Vid, blocks []uint16) error { return h.setAside(ctx, key, old, vid, blocks) }
	c.Examine = func() error {
		if err := old.describe(c.Layers); err != nil || old.unit == nil {
			return err
		}
		return notNow(h.examineObject(ctx, key, old, nil))
	}
}
