package offline

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// lineage decides which layers of an object a VDI reads through.
//
// The map's chain is not enough for an older copy. Here snapshot b was deleted and merged into c
// after a node had stopped. That node's copy has b's blocks under b's name:
//
//	the node's own map    a ◀── b ◀── c
//	the newest map        a ◀──────── c
type lineage struct {
	m   *state.Map
	vdi *state.VDI

	chain     map[objstore.VidGen]bool // the VDI and its ancestors in the map
	forgotten map[objstore.VidGen]bool // ancestors that only older maps know
	unrelated map[objstore.VidGen]bool // other layers of the family that older maps know
	added     []uint32                 // Options.Layers
}

func layerOf(x *state.VDI) objstore.VidGen { return objstore.VidGen{Vid: x.Vid, Gen: x.Gen} }

func knows(m *state.Map, l objstore.VidGen) bool {
	x := m.VDI(l.Vid)
	return x != nil && x.Gen == l.Gen
}

func (v *View) lineageOf(x *state.VDI, added []uint32) *lineage {
	l := &lineage{m: v.m, vdi: x, added: added,
		chain: map[objstore.VidGen]bool{}, forgotten: map[objstore.VidGen]bool{}, unrelated: map[objstore.VidGen]bool{}}
	// The states of one disk follow each other without branches: a clone or a rollback begins
	// another disk. So each earlier state of an ancestor's disk is an ancestor too. VDIs that share
	// an identity are the exception (see branches).
	until := map[uint64]uint64{} // for each such disk, the generation of its last state in the chain
	for a := x; a != nil; a = v.m.VDI(a.Parent) {
		l.chain[layerOf(a)] = true
		until[a.Disk] = max(until[a.Disk], a.Gen)
	}
	for _, s := range v.maps[1:] {
		l.learn(s.m, until)
	}
	return l
}

// learn adds what an older map knows of the family.
func (l *lineage) learn(old *state.Map, until map[uint64]uint64) {
	family := slices.DeleteFunc(slices.Clone(old.VDIs), func(o *state.VDI) bool { return o.Root != l.vdi.Root || o.RootGen != l.vdi.RootGen })
	branched, own := l.branches(old, family)
	walked, sawDisk, doubt := map[uint32]bool{}, false, false
	for _, o := range family {
		switch {
		case l.chain[layerOf(o)]:
		case o.Gen > until[o.Disk] || knows(l.m, layerOf(o)):
			continue
		case branched[o.Disk] && !own[o.Disk][o.Vid]:
			doubt = doubt || own[o.Disk] == nil
			continue
		}
		sawDisk = sawDisk || o.Disk == l.vdi.Disk
		for a := o; a != nil && !walked[a.Vid]; a = old.VDI(a.Parent) {
			walked[a.Vid] = true
			until[a.Disk] = max(until[a.Disk], a.Gen)
			l.forgotten[layerOf(a)] = !l.chain[layerOf(a)]
		}
	}
	// A map from before the VDI's disk began does not show where that disk branched off.
	for _, o := range family {
		if sawDisk && !doubt && !walked[o.Vid] {
			l.unrelated[layerOf(o)] = true
		}
	}
}

// branches finds the disks that have several last states in an older map. If a mirror's id shows
// which of them is the VDI's, own has the vids of that state and its ancestors.
func (l *lineage) branches(old *state.Map, family []*state.VDI) (branched map[uint64]bool, own map[uint64]map[uint32]bool) {
	continued := map[uint32]bool{}
	for _, o := range family {
		if p := old.VDI(o.Parent); p != nil && p.Disk == o.Disk {
			continued[p.Vid] = true
		}
	}
	branched, own = map[uint64]bool{}, map[uint64]map[uint32]bool{}
	work := l.m.Working(l.vdi.Name)
	for _, o := range family {
		if continued[o.Vid] {
			continue
		}
		_, second := branched[o.Disk]
		branched[o.Disk] = second
		if work != nil && o.State <= state.Closing && o.MirrorID != "" && o.MirrorID == work.MirrorID {
			own[o.Disk] = map[uint32]bool{}
			for _, a := range old.Chain(o.Vid) {
				own[o.Disk][a.Vid] = true
			}
		}
	}
	return branched, own
}

// through returns the layers of an object that the VDI reads through, the newest first. A copy that
// is not current may have a layer whose place no map shows. That is an error.
func (l *lineage) through(layers []objstore.VidGen, isCurrent bool) ([]objstore.VidGen, error) {
	var chain []objstore.VidGen
	for _, layer := range layers {
		known := knows(l.m, layer)
		switch {
		case l.chain[layer], !known && slices.Contains(l.added, layer.Vid), !isCurrent && l.forgotten[layer]:
			chain = append(chain, layer)
		case isCurrent, known, layer.Gen > l.vdi.Gen, l.unrelated[layer]:
		default:
			return nil, fmt.Errorf("an older copy has layer %06x, and no map shows whether it belongs to this VDI (--layer %06[1]x adds it)", layer.Vid)
		}
	}
	// A child is always newer than its parent.
	slices.SortFunc(chain, func(a, b objstore.VidGen) int { return cmp.Compare(b.Gen, a.Gen) })
	return chain, nil
}
