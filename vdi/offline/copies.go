package offline

import (
	"cmp"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// rating is what a copy of a placement group is worth. The package comment explains the values.
type rating int

const (
	current rating = iota
	complete
	stale
	partial
)

// replica is one drive's copy of a placement group.
type replica struct {
	drive  *drive
	data   *objstore.Group // nil: the group is known to be empty
	rating rating
	// own are the maps of its node in which the copy was in sync, if it is stale.
	own []*state.Map
}

func (r replica) trusted() bool { return r.rating <= complete }

func (r replica) last() objstore.Number {
	if r.data == nil {
		return objstore.Number{}
	}
	return r.data.Last()
}

// better orders copies by their rating, and then by the length of their logs.
func better(a, b replica) int {
	x, y := a.last(), b.last()
	return cmp.Or(cmp.Compare(a.rating, b.rating), cmp.Compare(y.Term, x.Term), cmp.Compare(y.LSN, x.LSN))
}

// rateCopies finds and orders the copies of all groups.
func (v *View) rateCopies() {
	v.copies = map[state.GroupID][]replica{}
	for _, d := range v.drives {
		if d.store == nil {
			continue
		}
		for _, data := range d.store.Groups() {
			id := state.GroupID(data.ID())
			v.copies[id] = append(v.copies[id], v.rate(d, data))
		}
	}
	ahead := 0
	for id, list := range v.copies {
		slices.SortStableFunc(list, better)
		isAhead := list[0].rating == current && v.isAhead(list[0].data)
		if isAhead {
			ahead++
		}
		// Two kinds of copies are behind the best one, although the map has them in sync: those
		// that missed a term which the map does not know, and what a move between drives left
		// behind.
		for i := 1; i < len(list) && list[i].rating == current; i++ {
			left := func(o replica) bool { return o.drive.sameNode(list[i].drive) && o.last() != list[i].last() }
			if isAhead && list[i].last().Term < list[0].last().Term || slices.ContainsFunc(list[:i], left) {
				list[i].rating = stale
			}
		}
		slices.SortStableFunc(list, better)
		v.copies[id] = list
	}
	if ahead > 0 && v.maps[0].log != nil {
		v.mapLags = true
		v.warnf("%d placement groups were written after the cluster map in %s ends: add the first directory of the node that stopped last",
			ahead, v.maps[0].drive.Path)
	}
	v.findEmpty()
}

func (v *View) rate(d *drive, data *objstore.Group) replica {
	r, id := replica{drive: d, data: data, rating: stale}, state.GroupID(data.ID())
	switch {
	case data.Syncing():
		r.rating = partial
	case !v.foreign(d) && (d.inSync(v.m, id) || v.isAhead(data)):
		r.rating = current
	default:
		for _, s := range v.mapsOf(d) {
			if d.inSync(s.m, id) {
				r.own = append(r.own, s.m)
			}
		}
	}
	return r
}

// isAhead reports that a copy has entries of a term, or of a pool, that the map does not know yet.
func (v *View) isAhead(data *objstore.Group) bool {
	id := state.GroupID(data.ID())
	g := v.m.Group(id)
	return g == nil && !v.m.GroupRemoved(id) || g != nil && data.Last().Term > g.Term
}

// inSync reports whether a map has the drive's node in a group's in-sync set, under an incarnation
// in which the drive was in use.
func (d *drive) inSync(m *state.Map, id state.GroupID) bool {
	g := m.Group(id)
	return g != nil && slices.ContainsFunc(g.InSync, func(b state.Member) bool {
		listed := slices.ContainsFunc(m.Node(b.Node).Disks, func(k state.Disk) bool { return k.UUID == d.id.Disk })
		// A node replaces the copies of a failed drive and stays in sync, unless the group is lost.
		return slices.Contains(d.incarnations, b.Inc) && (listed && !d.failed() || g.Lost())
	})
}

// findEmpty finds the groups that have no current copy because nothing was ever written to them.
func (v *View) findEmpty() {
	for _, d := range v.drives {
		all := v.allDrivesOf(d)
		for _, g := range v.m.Groups {
			list := v.copies[g.ID]
			if len(all) == 0 || g.Lost() || len(list) > 0 && list[0].rating == current {
				continue
			}
			outside := slices.ContainsFunc(all, func(o *drive) bool { return !o.inSync(v.m, g.ID) })
			held := slices.ContainsFunc(list, func(r replica) bool { return r.drive.sameNode(d) })
			if !outside && !held {
				v.copies[g.ID] = slices.Insert(list, 0, replica{drive: d, rating: current})
			}
		}
	}
}

// allDrivesOf returns all drives of a drive's node, or nil unless they are all there and intact.
// The node's own map has to be there too: by an older one, the node may seem to hold a group that
// it has given away.
func (v *View) allDrivesOf(d *drive) (all []*drive) {
	i := slices.IndexFunc(v.m.Nodes, func(n *state.Node) bool {
		return slices.ContainsFunc(n.Disks, func(k state.Disk) bool { return k.UUID == d.id.Disk })
	})
	if i < 0 || v.foreign(d) || len(v.mapsOf(d)) == 0 {
		return nil
	}
	var ids []string
	for _, k := range v.m.Nodes[i].Disks {
		ids = append(ids, k.UUID)
	}
	if d.owner != nil { // it also lists the drives that failed
		for _, k := range d.owner.Disks {
			ids = append(ids, k.UUID)
		}
	}
	for _, id := range ids {
		at := slices.IndexFunc(v.drives, func(o *drive) bool { return o.id.Disk == id && o.store != nil && !o.store.JournalDamaged() })
		if at < 0 {
			return nil
		}
		all = append(all, v.drives[at])
	}
	return all
}

// copiesFor returns the copies of a VDI's group, the best for this VDI first.
func (v *View) copiesFor(x *state.VDI, id state.GroupID) []replica {
	list := v.copies[id]
	if x.SnapID == 0 || !slices.ContainsFunc(list, func(r replica) bool { return len(r.own) > 0 }) {
		return list
	}
	list = slices.Clone(list)
	for i, r := range list {
		if slices.ContainsFunc(r.own, func(m *state.Map) bool { return hasSnapshot(m, x, id) }) {
			list[i].rating = complete
		}
	}
	slices.SortStableFunc(list, better)
	return list
}

// hasSnapshot reports whether an older map has the same snapshot in the same group. The time is
// compared because the two sides of a rescue may each have frozen the same VDI.
func hasSnapshot(m *state.Map, x *state.VDI, id state.GroupID) bool {
	o := m.VDI(x.Vid)
	return o != nil && o.Gen == x.Gen && o.SnapID != 0 && !o.Dead() && o.Frozen.Equal(x.Frozen) && m.Home(o, id.Index()) == id &&
		len(m.FillsUnder(o)) == 0 // otherwise its data was still arriving (F6)
}

// Health says how much of a VDI the directories hold. Bad blocks and damaged objects are found only
// by reading.
type Health struct {
	Groups  int             // placement groups that hold the VDI
	Missing []state.GroupID // of these, the ones without a copy
	Stale   []state.GroupID // the ones whose best copy is stale or partial
	Newer   []Layer         // layers of its family that are newer than the map, if it is no snapshot
	Used    uint64          // bytes in the VDI's own layer, in the best copies
	// Undecodable are the groups with encoded blocks whose shards are on fewer than K drives.
	Undecodable []state.GroupID
	// Pending is how many bytes a restore or an import may not have brought yet.
	Pending uint64
}

// Complete reports that the directories hold all of the VDI.
func (h Health) Complete() bool {
	return len(h.Missing)+len(h.Stale)+len(h.Newer)+len(h.Undecodable) == 0 && h.Pending == 0
}

// Health describes a VDI of the View's map.
func (v *View) Health(x *state.VDI) Health {
	h := Health{Newer: v.newerLayers(x)}
	seen, groups := map[state.GroupID]bool{}, v.m.Pool(x.Pool).PGs
	for index := uint64(0); index*objstore.ObjectSize < x.Size && len(seen) < groups; index++ {
		id := v.m.GroupFor(x, uint32(index))
		if seen[id] {
			continue
		}
		seen[id] = true
		list := v.copiesFor(x, id)
		if len(list) == 0 {
			h.Missing = append(h.Missing, id)
			continue
		}
		if !list[0].trusted() {
			h.Stale = append(h.Stale, id)
		}
		if data := list[0].data; data != nil && data.Used(x.Vid).Gen == x.Gen {
			h.Used += uint64(data.Used(x.Vid).Present) * objstore.BlockSize
		}
		if data := list[0].data; data != nil && v.lacksShards(x, data) {
			h.Undecodable = append(h.Undecodable, id)
		}
	}
	h.Groups = len(seen)
	for _, f := range v.m.FillsUnder(x) {
		h.Pending += f.Fill.Pending.Count() * objstore.ObjectSize
	}
	slices.Sort(h.Missing)
	slices.Sort(h.Stale)
	slices.Sort(h.Undecodable)
	return h
}
