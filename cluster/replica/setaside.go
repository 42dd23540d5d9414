package replica

import (
	"bytes"
	"context"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/aside"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// An older copy may have a block that the group cannot read, without a proof that it is current.
// The primary sets such blocks aside on its drive before that copy is overwritten or deleted (R34).

// setAside keeps all that an older copy has for some bad blocks of a layer, unless its checksum
// shows it to be another version.
func (h *healer) setAside(ctx context.Context, key objstore.Key, old *olderObject, vid objstore.Vid, blocks []uint16) error {
	m := h.e.agreed()
	owner := m.VDI(vid)
	if owner == nil || !m.FamilyLives(key.Root()) {
		return nil
	}
	if err := old.describe(h.e.layers(copyPart)); err != nil || old.unit == nil {
		return err
	}
	here, there, err := h.t.object(ctx, key)
	if err != nil {
		return err
	}
	now, err := h.currentLayer(ctx, key, vid)
	if err != nil || now == nil {
		return err
	}
	copies := []object{here}
	for _, o := range there {
		if !old.isOn(o.m) {
			copies = append(copies, o)
		}
	}
	blocks = slices.DeleteFunc(slices.Clone(blocks), func(block uint16) bool { return readAny(copies, vid, block) != nil })
	count := 0
	store := func(v *objstore.UnitVersion, list []aside.Block) error {
		if count += len(list); len(list) == 0 {
			return nil
		}
		layer := aside.Layer{Cluster: m.Cluster, Key: key, RootGen: owner.RootGen, Vid: v.Vid, Gen: v.Gen, LSN: old.unit.Version.LSN, Blocks: list}
		return here.store.SetAside(layer.Encode())
	}
	for i := range old.unit.Versions {
		v := &old.unit.Versions[i]
		list, err := old.doubtful(v, now, blocks, copies)
		if err != nil {
			return err
		}
		for i := range list {
			if list[i].Disk = aside.DiskOf(m, v.Vid, v.Gen); list[i].Disk == 0 && old.hasSource(v.Vid, now, list[i].Index) {
				list[i].Disk = owner.Disk
			}
		}
		if err := store(v, list); err != nil {
			return err
		}
	}
	if count == 0 {
		return nil
	}
	h.e.log.Error("an older copy has blocks that no replica can read, but they may be outdated; setting them aside", "group", h.id,
		"object", key.String(), "blocks", count, "dir", here.store.AsideDir(), "next", "see `sheep status --all`")
	return store(&objstore.UnitVersion{}, old.unwritten(now, blocks))
}

// readAny returns a block from the first copy that can read it, or nil.
func readAny(copies []object, vid objstore.Vid, block uint16) []byte {
	data := make([]byte, objstore.BlockSize)
	for _, o := range copies {
		if o.Read(vid, int(block), data, make([]uint32, 1)) == nil {
			return data
		}
	}
	return nil
}

func (o *olderObject) isOn(m *member) bool {
	there, ok := o.object.(*objectThere)
	return ok && there.m == m
}

// hasSource reports whether a layer's block was written in the same layer as the current one.
func (o *olderObject) hasSource(vid objstore.Vid, now *currentLayer, block uint16) bool {
	ages, _ := o.agesOf(vid)
	return ages != nil && ages.Sources[block] != 0 && ages.Sources[block] == now.ages.Sources[block]
}

// doubtful reads those blocks of one of the older copy's layers that may be the current version,
// and that the in-sync copies do not have in that layer.
func (o *olderObject) doubtful(v *objstore.UnitVersion, now *currentLayer, blocks []uint16, copies []object) (list []aside.Block, _ error) {
	if v.Vid == objstore.RecordVid {
		return nil, nil
	}
	for _, block := range blocks {
		crc, hasCRC := now.crcs[block]
		switch is := blockOf(v, block); {
		case is.State == objstore.Zero && !hasCRC:
			list = append(list, aside.Block{Index: block})
		case is.State == objstore.Present && (!hasCRC || is.CRC == crc):
			en, err := o.write(v.Vid, is)
			if err != nil {
				return nil, err
			}
			if en != nil && !bytes.Equal(en.Data, readAny(copies, v.Vid, block)) {
				list = append(list, aside.Block{Index: block, Data: en.Data})
			}
		}
	}
	return list, nil
}

// unwritten lists the blocks that the older copy has in no layer. An object that was written off
// has bad blocks there too.
func (o *olderObject) unwritten(now *currentLayer, blocks []uint16) (list []aside.Block) {
	for _, block := range blocks {
		_, hasCRC := now.crcs[block]
		has := func(v objstore.UnitVersion) bool {
			return v.Vid != objstore.RecordVid && blockOf(&v, block).State != objstore.Absent
		}
		if !hasCRC && !slices.ContainsFunc(o.unit.Versions, has) {
			list = append(list, aside.Block{Index: block})
		}
	}
	return list
}

// reviewAside notices the files that people have removed.
func (e *Engine) reviewAside() {
	if e.cfg.Stores != nil {
		for _, s := range e.cfg.Stores() {
			s.ReviewAside()
		}
	}
}
