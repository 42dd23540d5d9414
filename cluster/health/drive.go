package health

import (
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Drive is a node's report of one of its drives.
type Drive struct {
	ID, Path string
	Class    string
	State    DriveState
	Fault    string // why it failed, or is missing

	Quarantine Quarantine    // of a failed drive
	Returned   time.Duration // how long ago it came back from quarantine; 0: never
	LastFault  string        // why it had failed then

	ScrubBegan time.Time // its present pass; zero: the scrub rests

	// FileSystem is equal for drives that share their space; "": it has its own.
	FileSystem string
	Size, Free uint64 // of the file system
	Data       uint64 // blocks of VDIs on this drive
	// Writable is the figure by which primaries refuse writes. It is negative if the drive is
	// overdrawn.
	Writable   int64
	Full, Near bool  // writes are refused; or they soon will be
	Inodes     int64 // that are left; negative: they are not counted
}

// DriveState says whether a drive can be used.
type DriveState uint8

const (
	Working  DriveState = iota
	Removing            // it works, and its groups are moving to the node's other drives
	Missing             // it was not there when its node started
	Failed
)

// Absent reports whether the drive's data cannot be read.
func (d *Drive) Absent() bool { return d.State == Missing || d.State == Failed }

// lacksInodes reports whether the drive is full although it has free bytes.
func (d *Drive) lacksInodes() bool {
	return d.Full && d.Inodes == 0 && !state.Full(state.Writable(int64(d.Free)))
}

// takes reports whether the drive gets new groups that need a class.
func (d *Drive) takes(class string) bool {
	return d.State == Working && (class == "" || class == d.Class)
}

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

// placed is what the map gives one node of one pool.
type placed struct {
	Share
	inSync, led int
	// New data stays in copies while a group cannot encode. plain counts the Groups for which that
	// is so, and encodable the Holds for which it is not.
	plain, encodable int
}

// placements returns what each node has of a pool, by node.
func (f *Facts) placements(p *state.Pool) []placed {
	m, t := f.Map, trial{*f}
	driveless := func(id state.NodeID) bool { return !t.stores(id) }
	list := make([]placed, len(m.Nodes))
	for _, g := range m.PoolGroups(p.ID) {
		stripes := p.Code.Data > 1 && m.MayEncode(g) && !slices.ContainsFunc(g.Holders, driveless)
		for _, id := range g.Target {
			x := &list[id]
			if x.Groups, x.Coming = x.Groups+1, x.Coming+1; !stripes {
				x.plain++
			}
		}
		for _, b := range g.InSync {
			if b != m.Current(b.Node) {
				continue
			}
			x := &list[b.Node]
			if x.inSync++; slices.Contains(g.Target, b.Node) {
				x.Coming--
			} else {
				x.Leaving++
			}
			if b == g.Primary {
				x.led++
			}
		}
		for _, id := range g.PlannedHolders() {
			if id == state.NoNode {
				continue
			}
			if list[id].Holds++; stripes {
				list[id].encodable++
			}
		}
	}
	return list
}
