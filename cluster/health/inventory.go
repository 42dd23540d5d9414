package health

import (
	"maps"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// inventory is the cluster's working drives and what they hold. Every figure about space comes from
// it: the available bytes, the warnings, and whether a copy would fit.
type inventory struct {
	m      *state.Map
	drives []*drive
	byNode map[state.NodeID][]*drive // has an entry for each node that tells the size of its drives
	sizes  map[uint16]poolSize
	silent []state.NodeID // nodes with data, and without a report
}

// poolSize is the data of a pool, in bytes.
type poolSize struct {
	plain, encoded uint64 // of one copy, as guests see them
	shards         uint64 // on all drives
}

type drive struct {
	*Drive
	node   *state.Node
	fs     *fileSystem
	shares map[uint16]share // by pool
}

func (d *drive) subject() Subject { return OfDrive(d.node.ID, d.Path) }

// share is a Share, or a fraction of one.
type share struct {
	groups, coming, arrived, leaving float64
	// New data takes copies in some groups and shards in others. Both count in whole groups, so a
	// holder of a 4:2 code has a quarter.
	copies, shards float64
}

func (s share) load() float64 { return s.copies + s.shards }

// fileSystem is the space of one drive, or of several that share it.
type fileSystem struct {
	total, data float64
	writable    float64            // negative if it is overdrawn
	trash       float64            // the part of data that a purge of the trash would free
	load        map[uint16]float64 // by pool: the groups whose new data it takes
}

// book adds data, or removes it.
func (fs *fileSystem) book(bytes float64) {
	bytes = max(bytes, -fs.data)
	fs.data, fs.writable = fs.data+bytes, fs.writable-bytes
}

// copyRoom is how much the cluster may still copy to the file system (R33).
func (fs *fileSystem) copyRoom(s state.Settings, urgent bool) float64 {
	reserve := s.GuestReserve(int64(fs.total), int64(fs.data), int64(fs.writable)+state.WriteMargin)
	if urgent {
		reserve /= state.UrgentPart
	}
	return fs.writable - float64(reserve)
}

// groupBytes is the mean size of a copy of a pool's groups.
func (inv *inventory) groupBytes(p *state.Pool) float64 {
	return float64(inv.sizes[p.ID].plain) / float64(p.PGs)
}

// shardBytes is the mean size of what one holder has of a group.
func (inv *inventory) shardBytes(p *state.Pool) float64 {
	return float64(inv.sizes[p.ID].shards) / float64(p.PGs*max(p.Code.Shards(), 1))
}

// inventory lists the drives as they are now.
func (f *Facts) inventory() *inventory {
	m := f.Map
	inv := &inventory{m: m, byNode: map[state.NodeID][]*drive{}, sizes: map[uint16]poolSize{}}
	pools := map[uint16][]placed{}
	for _, p := range m.LivePools() {
		pools[p.ID] = f.placements(p)
	}
	shared := map[string]*fileSystem{}
	for _, n := range m.Nodes {
		targets, inSync := 0, 0
		for _, list := range pools {
			targets, inSync = targets+list[n.ID].Groups, inSync+list[n.ID].inSync
		}
		switch r := f.Reports[n.ID]; {
		case n.Removed || targets+inSync == 0 && n.VNodes == 0:
		case r != nil:
			data := inv.addDrives(n, r, shared)
			for _, id := range slices.Sorted(maps.Keys(pools)) {
				inv.addShares(n, r, m.Pool(id), pools[id][n.ID], data/uint64(max(targets, inSync, 1)))
			}
		case targets > 0:
			inv.silent = append(inv.silent, n.ID)
		}
	}
	inv.loadSilent(pools)
	if f.sizes != nil {
		inv.sizes = f.sizes
	}
	return inv
}

// loadSilent is for a cluster on one machine. If all known drives of several nodes are on one file
// system, those of the silent nodes are taken to be there too. Otherwise the space would grow with
// each node that stops.
func (inv *inventory) loadSilent(pools map[uint16][]placed) {
	if len(inv.byNode) < 2 || slices.ContainsFunc(inv.drives, func(d *drive) bool { return d.fs != inv.drives[0].fs }) {
		return
	}
	for id, list := range pools {
		for _, n := range inv.silent {
			inv.drives[0].fs.load[id] += float64(list[n].plain) + float64(list[n].encodable)/float64(max(inv.m.Pool(id).Code.Data, 1))
		}
	}
}

// addDrives adds a node's working drives, and returns their data. shared has the file systems that
// are known so far.
func (inv *inventory) addDrives(n *state.Node, r *Report, shared map[string]*fileSystem) (data uint64) {
	for i := range r.Drives {
		d := &drive{Drive: &r.Drives[i], node: n, fs: shared[r.Drives[i].FileSystem], shares: map[uint16]share{}}
		if d.Absent() || d.Size == 0 {
			continue
		}
		if d.fs == nil {
			d.fs = &fileSystem{total: float64(d.Size), writable: float64(d.Writable), load: map[uint16]float64{}}
		}
		if d.FileSystem != "" {
			shared[d.FileSystem] = d.fs
		}
		d.fs.data, data = d.fs.data+float64(d.Data), data+d.Data
		inv.drives, inv.byNode[n.ID] = append(inv.drives, d), append(inv.byNode[n.ID], d)
	}
	return data
}

// addShares adds what a node has of a pool. The map stands in for a report that lacks the pool, as
// that of a node which does not know the pool yet. mean is the size of the node's average group.
func (inv *inventory) addShares(n *state.Node, r *Report, p *state.Pool, all placed, mean uint64) {
	shares := slices.DeleteFunc(slices.Clone(r.Shares), func(s Share) bool { return s.Pool != p.ID })
	if len(shares) == 0 {
		if r.Shares == nil {
			all.Arrived, all.Primary = mean*uint64(all.Coming), mean*uint64(all.led)
		}
		shares = []Share{all.Share}
	}
	for _, s := range shares {
		size := inv.sizes[p.ID]
		inv.sizes[p.ID] = poolSize{size.plain + s.Primary, size.encoded + s.Encoded, size.shards + s.Shards}
		spread(s, p, all, inv.byNode[n.ID])
	}
}

// spread adds a share to its drive. If that is not known, or is being removed, the share goes to
// the node's drives by their sizes, as its groups will.
func spread(s Share, p *state.Pool, all placed, drives []*drive) {
	to := slices.DeleteFunc(slices.Clone(drives), func(d *drive) bool { return !d.takes(p.Class) })
	if i := slices.IndexFunc(drives, func(d *drive) bool { return s.Drive != "" && d.ID == s.Drive }); i >= 0 && (len(to) == 0 || drives[i].takes(p.Class)) {
		to = drives[i : i+1]
	} else if i >= 0 {
		s.Coming, s.Arrived = s.Groups, 0
	}
	var sum float64
	for _, d := range to {
		sum += float64(d.Size)
	}
	copies := float64(s.Groups*all.plain) / float64(max(all.Groups, 1))
	shards := float64(s.Holds*all.encodable) / float64(max(all.Holds*p.Code.Data, 1))
	for _, d := range to {
		part, x := float64(d.Size)/sum, d.shares[p.ID]
		d.shares[p.ID] = share{x.groups + part*float64(s.Groups), x.coming + part*float64(s.Coming), x.arrived + part*float64(s.Arrived),
			x.leaving + part*float64(s.Leaving), x.copies + part*copies, x.shards + part*shards}
	}
}

// finishMoves books the data that is on its way. Copying stops at the fill limit. If it does
// anywhere, the groups that do not fit take no writes there, and the old copies stay.
func (inv *inventory) finishMoves() {
	coming := map[*fileSystem]float64{}
	for _, d := range inv.drives {
		for id, s := range d.shares {
			coming[d.fs] += max(0, s.coming*inv.groupBytes(inv.m.Pool(id))-s.arrived)
		}
	}
	fits, stuck := map[*fileSystem]float64{}, false
	for fs, bytes := range coming {
		fits[fs] = 1
		if room := max(0, fs.copyRoom(inv.m.Settings, false)); bytes > room {
			fits[fs], stuck = room/bytes, true
		}
		fs.book(bytes * fits[fs])
	}
	for _, d := range inv.drives {
		for id, s := range d.shares {
			d.fs.load[id] += s.load()
			if s.shards == 0 {
				d.fs.load[id] -= min(s.copies, s.coming*(1-fits[d.fs]))
			}
			if !stuck {
				d.fs.book(-s.leaving * inv.groupBytes(inv.m.Pool(id)))
			} else if s.shards == 0 {
				d.fs.load[id] += s.leaving
			}
		}
	}
}
