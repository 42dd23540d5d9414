package manage

import (
	"cmp"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Share is the part of a pool that one drive of a node holds.
type Share struct {
	Drive   string `json:"drive,omitempty" description:"id; absent: the node has not chosen one yet"`
	Pool    uint16 `json:"pool"`
	Groups  int    `json:"groups" description:"that it should hold"`
	Coming  int    `json:"coming,omitempty" description:"those of them that are not in sync"`
	Arrived uint64 `json:"arrived,omitempty" description:"bytes that it has of these"`
	Leaving int    `json:"leaving,omitempty" description:"groups that are in sync, and move to other nodes"`
	Primary uint64 `json:"primary,omitempty" description:"bytes in the groups that the node is primary of"`

	Encoded uint64 `json:"encoded,omitempty" description:"bytes of these groups that are encoded, and not part of primary"`
	Holds   int    `json:"holds,omitempty" description:"groups whose shards it should hold"`
	Shards  uint64 `json:"shards,omitempty" description:"bytes of the shards that it has"`
}

// Location is what a node has of a group.
type Location struct {
	Drive   string // id; "": the node has not chosen one yet
	Bytes   uint64 // of its copy, without encoded blocks
	Encoded uint64 // the encoded blocks of its copy, as guests see them
	Shards  uint64
}

// SharesOf sums up a node's groups.
func SharesOf(m *state.Map, node state.NodeID, locate func(state.GroupID) Location) []Share {
	var list []Share
	self := m.Current(node)
	for _, g := range m.Groups {
		target, inSync := slices.Contains(g.Target, node), slices.Contains(g.InSync, self)
		holds := slices.Contains(g.PlannedHolders(), node)
		if !target && !inSync && !holds && !slices.Contains(g.Holders, node) {
			continue
		}
		at := locate(g.ID)
		drive, bytes := at.Drive, at.Bytes
		i := slices.IndexFunc(list, func(s Share) bool { return s.Drive == drive && s.Pool == g.ID.Pool() })
		if i < 0 {
			i, list = len(list), append(list, Share{Drive: drive, Pool: g.ID.Pool()})
		}
		if holds {
			list[i].Holds++
		}
		if slices.Contains(g.Holders, node) {
			list[i].Shards += at.Shards
		}
		switch s := &list[i]; {
		case !target && !inSync:
		case !target:
			s.Leaving++
		case !inSync:
			s.Groups, s.Coming, s.Arrived = s.Groups+1, s.Coming+1, s.Arrived+bytes
		default:
			s.Groups++
		}
		if g.Primary == self {
			list[i].Primary, list[i].Encoded = list[i].Primary+bytes, list[i].Encoded+at.Encoded
		}
	}
	return list
}

// inventory is the cluster's drives as they will be when the moves under way are complete.
type inventory struct {
	m       *state.Map
	drives  []*drive
	used    map[uint16]uint64 // by pool; one copy, without encoded blocks
	encoded map[uint16]uint64 // by pool, as guests see them
	shards  map[uint16]uint64 // by pool, on all drives
	silent  []string
}

type drive struct {
	Disk
	node   *Node
	fs     *fileSystem
	shares map[uint16]share // by pool
}

// share is a Share, or a fraction of one.
type share struct{ groups, coming, arrived, leaving, holds float64 }

// striped reports whether a pool's data at rest is on the holders of an erasure code.
func striped(p *state.Pool, m *state.Map) bool {
	return p.Code.Data > 1 && len(m.PoolGroups(p.ID)[0].Holders) > 0
}

// load is the share's part of a pool's data at rest, in groups.
func (s share) load(p *state.Pool, m *state.Map) float64 {
	if striped(p, m) {
		return s.holds / float64(p.Code.Data)
	}
	return s.groups
}

// fileSystem is the space of one drive, or of several that share it.
type fileSystem struct {
	total, data, free float64
	groups            map[uint16]float64 // by pool: those that take writes
}

func (fs *fileSystem) writable() float64 { return max(0, fs.free-state.WriteMargin) }

func (fs *fileSystem) copyRoom(s state.Settings) float64 {
	return float64(s.CopyRoom(int64(fs.total), int64(fs.data), int64(fs.free)))
}

func (d *drive) data() uint64 { return *cmp.Or(d.Data, &d.Used) }

// takes reports that the drive gets new groups of a pool.
func (d *drive) takes(p *state.Pool) bool {
	return d.State != "removing" && (p.Class == "" || p.Class == d.Class)
}

// groupBytes is the mean size of a pool's groups.
func (inv *inventory) groupBytes(p *state.Pool) float64 {
	return float64(inv.used[p.ID]) / float64(p.PGs)
}

// shardBytes is the mean size of what one holder has of a group.
func (inv *inventory) shardBytes(p *state.Pool) float64 {
	return float64(inv.shards[p.ID]) / float64(p.PGs*max(p.Code.Shards(), 1))
}

func takeInventory(m *state.Map, nodes []Node) *inventory {
	inv := &inventory{m: m, used: map[uint16]uint64{}, encoded: map[uint16]uint64{}, shards: map[uint16]uint64{}}
	shared := map[string]*fileSystem{}
	for i := range nodes {
		switch n := &nodes[i]; {
		case m.Node(n.ID) == nil || n.Target+n.InSync == 0 && n.VNodes == 0:
		case n.Self != nil:
			inv.addNode(n, shared)
		case n.Target > 0:
			inv.silent = append(inv.silent, n.Addr())
		}
	}
	inv.finishMoves()
	return inv
}

// addNode adds a node's working drives. shared has the file systems that are known so far.
func (inv *inventory) addNode(n *Node, shared map[string]*fileSystem) {
	var drives []*drive
	var data uint64
	for _, disk := range n.Self.Disks {
		if disk.Fault != "" || disk.Size == 0 {
			continue
		}
		d := &drive{Disk: disk, node: n, fs: shared[disk.FileSystem], shares: map[uint16]share{}}
		if d.fs == nil {
			parts := 1.0
			if disk.FileSystem == "" {
				parts = float64(max(disk.Sharing, 1))
			}
			d.fs = &fileSystem{total: float64(disk.Size) / parts, free: float64(disk.Avail) / parts, groups: map[uint16]float64{}}
		}
		if disk.FileSystem != "" {
			shared[disk.FileSystem] = d.fs
		}
		d.fs.data += float64(d.data())
		drives, data = append(drives, d), data+d.data()
	}
	for _, s := range inv.sharesOf(n, data) {
		if p := inv.m.Pool(s.Pool); p != nil {
			inv.used[p.ID] += s.Primary
			inv.encoded[p.ID] += s.Encoded
			inv.shards[p.ID] += s.Shards
			spread(s, p, drives)
		}
	}
	inv.drives = append(inv.drives, drives...)
}

// sharesOf completes a node's report from the map. A released program reports no shares, and no
// node reports those of a pool that it does not know yet.
func (inv *inventory) sharesOf(n *Node, data uint64) []Share {
	reported := func(pool uint16) bool {
		return slices.ContainsFunc(n.Self.Shares, func(s Share) bool { return s.Pool == pool })
	}
	if !slices.ContainsFunc(inv.m.LivePools(), func(p *state.Pool) bool { return !reported(p.ID) }) {
		return n.Self.Shares
	}
	mean := uint64(0)
	if n.Self.Shares == nil {
		mean = data / uint64(max(n.InSync, n.Target, 1))
	}
	guessed := SharesOf(inv.m, n.ID, func(state.GroupID) Location { return Location{Bytes: mean} })
	return slices.Concat(n.Self.Shares, slices.DeleteFunc(guessed, func(s Share) bool { return reported(s.Pool) }))
}

// spread adds a share to its drive. If that is not known, or is being removed, the share goes to
// the node's drives by their sizes, as its groups will.
func spread(s Share, p *state.Pool, drives []*drive) {
	to := slices.DeleteFunc(slices.Clone(drives), func(d *drive) bool { return !d.takes(p) })
	if i := slices.IndexFunc(drives, func(d *drive) bool { return d.ID == s.Drive }); i >= 0 && (len(to) == 0 || drives[i].takes(p)) {
		to = drives[i : i+1]
	} else if i >= 0 {
		s.Coming, s.Arrived = s.Groups, 0
	}
	var sum float64
	for _, d := range to {
		sum += float64(d.Size)
	}
	for _, d := range to {
		part, x := float64(d.Size)/sum, d.shares[p.ID]
		d.shares[p.ID] = share{x.groups + part*float64(s.Groups), x.coming + part*float64(s.Coming),
			x.arrived + part*float64(s.Arrived), x.leaving + part*float64(s.Leaving), x.holds + part*float64(s.Holds)}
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
		if room := max(0, fs.copyRoom(inv.m.Settings)); bytes > room {
			fits[fs], stuck = room/bytes, true
		}
		fs.free, fs.data = fs.free-bytes*fits[fs], fs.data+bytes*fits[fs]
	}
	for _, d := range inv.drives {
		for id, s := range d.shares {
			switch p := inv.m.Pool(id); {
			case striped(p, inv.m):
				d.fs.groups[id] += s.load(p, inv.m)
			case stuck:
				d.fs.groups[id] += s.groups - s.coming*(1-fits[d.fs]) + s.leaving
			default:
				d.fs.groups[id] += s.groups - s.coming*(1-fits[d.fs])
			}
			if !stuck {
				freed := min(d.fs.data, s.leaving*inv.groupBytes(inv.m.Pool(id)))
				d.fs.free, d.fs.data = d.fs.free+freed, d.fs.data-freed
			}
		}
	}
}
