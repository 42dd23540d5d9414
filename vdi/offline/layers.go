package offline

import (
	"cmp"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strconv"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Layer is the data of a VDI that the map does not know.
type Layer struct {
	Vid  uint32
	Gen  uint64 // the map index at which the VDI was created
	Root uint32 // of its family; 0: all its objects are damaged
	// Newer means that the VDI was created after the map ends. Otherwise it was deleted and an
	// older copy still has its data, or a rescue has preserved it (state.Map.Preserved).
	Newer bool
	Used  uint64 // bytes
	End   uint64 // where its last object ends
}

// ParseLayer reads a layer's vid as listings print it, in hexadecimal.
func ParseLayer(text string) (uint32, error) {
	vid, err := strconv.ParseUint(text, 16, 24)
	if err != nil || vid == 0 {
		return 0, fmt.Errorf("invalid layer %.40q: use up to 6 hex digits, as `sheep disk list` shows them", text)
	}
	return uint32(vid), nil
}

// Layers lists the layers that the best copies have and the map does not know, the oldest first.
func (v *View) Layers() []Layer { return slices.Clone(v.layers()) }

func (v *View) findLayers() []Layer {
	found := map[objstore.VidGen]*Layer{}
	for _, list := range v.copies {
		if r := list[0]; r.data != nil {
			v.addLayers(found, r)
		}
	}
	var list []Layer
	for l := range maps.Values(found) {
		list = append(list, *l)
	}
	slices.SortFunc(list, func(a, b Layer) int { return cmp.Or(cmp.Compare(a.Gen, b.Gen), cmp.Compare(a.Vid, b.Vid)) })
	return list
}

// addLayers adds a copy's unknown layers. The catalog lists them, but only the objects' tables show
// their family. So the tables are read only if there is such a layer.
func (v *View) addLayers(found map[objstore.VidGen]*Layer, r replica) {
	some := false
	for vid, u := range r.data.UsedAll {
		id := objstore.VidGen{Vid: vid, Gen: u.Gen}
		if knows(v.m, id) {
			continue
		}
		if some = true; found[id] == nil {
			found[id] = &Layer{Vid: vid, Gen: u.Gen, Newer: u.Gen > v.m.Index && !v.foreign(r.drive)}
		}
		found[id].Used += uint64(u.Present) * objstore.BlockSize
	}
	if !some {
		return
	}
	// Objects fails only after Close. A damaged object is reported to whoever reads it.
	_ = r.data.Objects(0, func(o objstore.ObjectInfo) bool {
		layers, _ := r.data.Layers(o.Key)
		for _, id := range layers {
			if l := found[id]; l != nil {
				l.Root, l.End = o.Key.Root(), max(l.End, (uint64(o.Key.Index())+1)*objstore.ObjectSize)
			}
		}
		return true
	})
}

// newerLayers returns the layers that may hold later writes to a VDI. A snapshot has none.
func (v *View) newerLayers(x *state.VDI) (list []Layer) {
	for _, l := range v.layers() {
		if l.Newer && l.Root == x.Root && x.SnapID == 0 {
			list = append(list, l)
		}
	}
	return list
}

// sizeWith checks the layers that a user adds to a VDI, and returns the VDI's size with them. The
// map does not know whether the VDI has grown since, so the size covers all objects of newer
// layers.
func (v *View) sizeWith(x *state.VDI, vids []uint32) (uint64, error) {
	size := x.Size
	for _, vid := range vids {
		i := slices.IndexFunc(v.layers(), func(l Layer) bool { return l.Vid == vid && l.Root == x.Root })
		if i < 0 {
			return 0, fmt.Errorf("its family has no layer %06x outside the map (`sheep disk list` shows the layers): %w", vid, fs.ErrInvalid)
		}
		if l := v.layers()[i]; (l.Newer || v.m.Preserved(l.Vid, l.Gen)) && l.End-objstore.ObjectSize >= x.Size {
			size = max(size, l.End)
		}
	}
	return size, nil
}
