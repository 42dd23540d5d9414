package manage

import (
	"net"
	"strconv"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

// Status is the cluster in a few words and numbers.
type Status struct {
	// running, degraded, waiting, unformatted, joining, shutting down
	State   string    `json:"state"`
	Text    string    `json:"text"` // the whole line, as `cluster info` prints it
	Is      Condition `json:"condition"`
	Next    string    `json:"next,omitempty"` // the next thing to do
	Cluster string    `json:"cluster,omitempty"`
	Created time.Time `json:"created,omitzero"`
	Index   uint64    `json:"index"`
	Epoch   uint64    `json:"epoch"`
	Epochs  []Epoch   `json:"epochs"` // newest first
	Pools   []Pool    `json:"pools"`
	Health  Health    `json:"health"`
	Leader  string    `json:"leader,omitempty"` // address of the raft leader, as this node knows it
	Moving  Progress  `json:"moving"`           // nodes that are being brought up to date, together
	Fault   string    `json:"fault,omitempty"`  // something this answer lacks, and why

	Findings []health.Finding `json:"findings,omitempty" description:"all that an operator should know, the most urgent first"`

	Settings state.Settings `json:"settings"`
	// those that are full, near full, missing or failed
	Disks []DiskTrouble `json:"disks,omitempty"`
	// of nodes that have no room for what they must write to take part
	NoRoom  []NoRoom `json:"noRoom,omitempty"`
	Levels  *Levels  `json:"levels,omitempty"` // absent: not formatted
	Waits   []Wait   `json:"waits,omitempty"`  // requests that wait for long, and what for
	Deleted *Deleted `json:"deleted,omitempty"`
	Trash   *Trash   `json:"trash,omitempty"` // absent: it is empty
	// addresses of --join that a node without a cluster does not reach
	Join []JoinTarget `json:"join,omitempty"`

	// of nodes whose metadata is damaged, or was repaired within the last day
	Metadata []Metadata `json:"metadata,omitempty"`

	// Absent before the cluster is formatted, and while the node that answers has no lease.
	Space    *Space    `json:"space,omitempty"`
	Survives *Survival `json:"survives,omitempty"`

	SlowDrives []SlowDrive  `json:"slowDrives,omitempty"`
	Shards     *ShardStatus `json:"shards,omitempty"` // absent: none is known to be missing

	Transfers []Transfer    `json:"transfers,omitempty"`
	Shortages []Shortage    `json:"shortages,omitempty"` // copies that wait for space
	Placement *Placement    `json:"placement,omitempty"`
	Security  *Security     `json:"security,omitempty"`
	Rescue    *RescueStatus `json:"rescue,omitempty"`

	Mirrors []MirrorStatus `json:"mirrors,omitempty"`

	Maintenance []NodeMaintenance `json:"maintenance,omitempty"`
	Names       Labels            `json:"names,omitempty" description:"the names that identify nodes, by address"`
}

// DiskTrouble is a disk that a person should look after.
type DiskTrouble struct {
	Node  string `json:"node"` // address
	Path  string `json:"path"`
	State string `json:"state"` // full, near full, missing, failed
	Avail uint64 `json:"avail"`
	Size  uint64 `json:"size"`
	Fault string `json:"fault,omitempty"`
}

// Epoch is one line of history: who was in service from then on.
type Epoch struct {
	Epoch uint64    `json:"epoch"`
	Time  time.Time `json:"time"`
	Nodes []string  `json:"nodes"` // host:port:vnodes
}

// Pool is one redundancy.
type Pool struct {
	ID        uint16 `json:"id"`
	Copies    int    `json:"copies"`
	MinCopies int    `json:"minCopies"`
	Groups    int    `json:"groups"`
	Default   bool   `json:"default,omitempty"` // new disks go there
	// Only VDIs in the trash keep the pool from being removed.
	OnlyTrash bool   `json:"onlyTrash,omitempty"`
	Class     string `json:"class,omitempty"` // of the drives that keep it; absent: all drives
	Encoding
}

// Node is what one node says of itself, joined with what the map says of it.
type Node struct {
	ID     state.NodeID `json:"id"`
	UUID   string       `json:"uuid,omitempty"`
	Host   string       `json:"host"`
	Port   int          `json:"port"`
	NBD    string       `json:"nbd,omitempty"`
	Zone   string       `json:"zone,omitempty"`
	VNodes int          `json:"vnodes"`
	// up, down, out, draining; unformatted: met, but not yet part of a cluster; waiting: part of
	// one, but the node that answers has no map yet. With the last two, ID is only a position in
	// the list.
	State string    `json:"state"`
	Since time.Time `json:"since,omitzero"`
	// a string: JSON numbers end at 2^53 for many readers
	Incarnation uint64 `json:"incarnation,string"`
	Primaries   int    `json:"primaries"` // groups it is primary of
	InSync      int    `json:"inSync"`    // groups it is in the set of
	Target      int    `json:"target"`    // groups it shall hold
	// its own words; absent if it did not answer
	Self  *Self  `json:"self,omitempty"`
	Fault string `json:"fault,omitempty"` // why it did not

	Taken *state.NodeID `json:"taken,omitempty"` // another node that answers at its address

	// Removal says of a node that is being drained what depends on it, and what its removal costs.
	Removal *state.Removal `json:"removal,omitempty"`
	Blocked string         `json:"blocked,omitempty" description:"why it cannot be removed although it is drained"`

	Name        string             `json:"name,omitempty" description:"its host name, or the name that it was started with"`
	Ambiguous   bool               `json:"ambiguous,omitempty" description:"the name does not identify it: another node has it too, or it looks like a number"`
	Maintenance *state.Maintenance `json:"maintenance,omitempty"`
	Cause       *Cause             `json:"cause,omitempty" description:"why it cannot be used although it runs"`
	DownSince   time.Time          `json:"downSince,omitzero" description:"when it went out of service; absent while the cluster map has it in service"`

	ClockAhead float64 `json:"clockAhead,omitempty" description:"seconds by which its clock is at least ahead of that of the node that asked it; negative: behind"`

	DriveFault string `json:"driveFault,omitempty" description:"only with test-drives: why its drives cannot be relied on"`

	// PeerAddrs is a pointer so that Node stays comparable: see PeerAddresses.
	PeerAddrs *[]string `json:"peerAddrs,omitempty" description:"the addresses that other nodes prefer to host and port"`
}

// Self is what only the node itself knows.
type Self struct {
	Pid     int       `json:"pid"`
	Version string    `json:"version"`
	Started time.Time `json:"started"`
	Leader  bool      `json:"leader"` // leads raft
	Voter   bool      `json:"voter"`  // votes in raft
	Lease   bool      `json:"lease"`  // holds its lease now
	Index   uint64    `json:"index"`  // applied
	Name    string    `json:"name,omitempty"`
	// Formatted says that it has seen its cluster formatted, Formatting that it formats one now.
	Formatted  bool   `json:"formatted,omitempty"`
	Formatting bool   `json:"formatting,omitempty"`
	Hostname   string `json:"hostname,omitempty"`
	Voters     int    `json:"voters,omitempty"` // how many nodes vote in raft
	Disks      []Disk `json:"disks"`
	// bytes a second that it copies to others to bring them up to date
	CopyPerSec uint64            `json:"copyPerSec"`
	Counters   map[string]uint64 `json:"counters,omitempty"` // see /metrics
	Rot        Rot               `json:"rot"`
	NoRoom     *NoRoom           `json:"noRoom,omitempty"`
	Metadata   *Metadata         `json:"metadata,omitempty"` // absent: it was never damaged
	// requests to its primaries, and of its clients, that wait for long
	Waits []Wait `json:"waits,omitempty"`
	// bytes that deleted disks and snapshots hold in groups that it is primary of
	Deleted uint64 `json:"deleted,omitempty"`
	// copies that it knows to wait for space
	Shortages []Shortage `json:"shortages,omitempty"`
	// groups that it is primary of, and whose shards are not known to be complete
	Shards []ShardGroup `json:"shards,omitempty"`
	// groups for which it counts as in sync, but whose drive failed or is missing
	Lacks []state.GroupID `json:"lacks,omitempty"`
	// groups whose drive works, but may lack flushed writes
	Doubts []state.Doubt `json:"doubts,omitempty"`
	// it has not looked for the files of all its objects yet
	Listing bool `json:"listing,omitempty"`
	// groups for which it counts as in sync, but of which it has lost objects
	Incomplete []state.GroupID `json:"incomplete,omitempty"`
	// why it has refused a client's connection in the last five minutes
	Refusing string `json:"refusing,omitempty"`
	// groups of which it should keep an older copy, but has none
	LacksOld []state.GroupID `json:"lacksOld,omitempty"`
	// where it keeps blocks of older copies for a person to decide about
	Aside []Aside `json:"aside,omitempty"`
	// its background jobs that cannot proceed
	Stalls []health.Stall `json:"stalls,omitempty"`
	// bytes that the trash holds in these groups
	Trash uint64 `json:"trash,omitempty"`
	// addresses of nodes that it does without where it can, since they can't keep up
	SlowNodes []string `json:"slowNodes,omitempty"`
	// nanoseconds that an answer of each node takes, behind the data that it sends there
	RoundTrips map[state.NodeID]time.Duration `json:"roundTrips,omitempty"`
	// how often its lease has expired in the last five minutes, while it ran
	LeasesLost int `json:"leasesLost,omitempty"`
	// it was started with --vnodes
	FixedVNodes bool `json:"fixedVNodes,omitempty"`
	// what it has lately been short of; absent while it is idle and nothing is wrong
	Strain *health.Strain `json:"strain,omitempty"`
	// it asks for no lease, because one of its drives does not answer
	DriveHangs bool `json:"driveHangs,omitempty"`
	// it does not serve until the cluster's level is raised
	Outdated bool `json:"outdated,omitempty"`
	// the drives that it is opening at its start, and how far it is, in words
	Opening string `json:"opening,omitempty"`
	// its drives that reads and primaries avoid
	SlowDrives []SlowDrive `json:"slowDrives,omitempty"`
	// how the pools are spread over its drives
	Shares []Share `json:"shares,omitempty"`
	// addresses of nodes that it reaches only by way of others
	Detours    []string `json:"detours,omitempty"`
	Goroutines int      `json:"goroutines"`
	// highest that its program can do; absent: 1
	Level int `json:"level,omitempty"`
	// programs that follow the map by way of this node
	Clients []ClientLevel `json:"clients,omitempty"`
	// nodes that are down, as this one last heard of them
	Heard []NodeLevel `json:"heard,omitempty"`
	// absent unless the cluster was rescued, or a rescue is pending here
	Rescue *RescueStatus `json:"rescue,omitempty"`
	// addresses of other nodes that run with its identity
	Clones []string `json:"clones,omitempty"`
	// absent unless the node is forked
	Fork *rescue.Fork `json:"fork,omitempty"`
	// absent unless it was started with --peer-listen
	Networks *Networks `json:"networks,omitempty"`

	Clock        time.Time `json:"clock,omitzero" description:"its time when it answered"`
	Crashes      int       `json:"crashes,omitempty" description:"how often it has ended without a clean stop within the last hour"`
	Certificates []Expiry  `json:"certificates,omitempty"`
	TokensInUse  []string  `json:"tokensInUse,omitempty" description:"ids of the tokens that expire, and that its clients use"`
}

// ClientLevel is a program that uses the cluster and is no node, and the highest level that it can
// do.
type ClientLevel struct {
	Addr  string `json:"addr"` // host:port that it comes from
	Level int    `json:"level"`
	ID    string `json:"id,omitempty"` // the client of its locks; absent: unknown
}

// NodeLevel is the highest level that an incarnation of a node could do.
type NodeLevel struct {
	Node        state.NodeID `json:"node"`
	Incarnation uint64       `json:"incarnation,string"`
	Level       int          `json:"level"`
}

// Disk is one data directory.
type Disk struct {
	ID    string `json:"id"`
	Path  string `json:"path"`
	Size  uint64 `json:"size"`
	Used  uint64 `json:"used"`
	Avail uint64 `json:"avail"`
	Fault string `json:"fault,omitempty"` // it failed or is missing, with why
	Full  bool   `json:"full,omitempty"`  // writes get ENOSPC
	// it will be full soon: less than a sixteenth is left, or it is
	Near bool `json:"near,omitempty"`
	// Inodes that are left; negative where the file system does not count them.
	Inodes int64 `json:"inodes"`
	// State: ok, near full, full, filling (new, its groups are being moved to it), removing,
	// missing, failed.
	State  string `json:"state"`
	Note   string `json:"note,omitempty"`  // why it does not get on
	Groups int    `json:"groups"`          // whose copies it holds
	Total  int    `json:"total,omitempty"` // removing: that it held when that began
	Scrub  Scrub  `json:"scrub"`

	Latency Latency `json:"latency,omitzero"`
	// Class is ssd, hdd or a name that an operator chose; absent: the node does not tell.
	Class string `json:"class,omitempty"`
	// Sharing: so many disks of the node are on this file system; absent: only this one.
	Sharing int `json:"sharing,omitempty"`
	// FileSystem is equal for disks on one file system, also for those of several nodes.
	FileSystem string `json:"fileSystem,omitempty"`
	// Data is the part of Used that holds blocks of VDIs; absent: the node does not tell.
	Data *uint64 `json:"data,omitempty"`
	// Writable is what guests can write before they get ENOSPC. It is negative if the drive is
	// overdrawn; absent: the node does not tell.
	Writable *int64 `json:"writable,omitempty"`
	// RefusedSeconds is how long ago a write last failed because of this drive, rounded up; absent:
	// none has since the node started.
	RefusedSeconds int `json:"refusedSeconds,omitempty"`
	// Quarantine says what a failed drive waits for: waiting (until it works again), held (for the
	// operator), unmounted or unusable; absent: its node never takes it back.
	Quarantine string `json:"quarantine,omitempty"`
	// ReturnedSeconds is how long ago the drive came back from quarantine, rounded up, and
	// LastFault is why it had failed; absent: it has never failed.
	ReturnedSeconds int    `json:"returnedSeconds,omitempty"`
	LastFault       string `json:"lastFault,omitempty"`
}

// Scrub says how far the slow check of everything on a disk is.
type Scrub struct {
	PerSec    int64     `json:"perSec"` // bytes a second it may take; 0 or less: off
	Started   time.Time `json:"started,omitzero"`
	Rounds    int64     `json:"rounds"`    // whole ones since the start
	LastRound int       `json:"lastRound"` // seconds that the last one took
	// when it was over; this process's or an earlier one's
	LastEnd time.Time `json:"lastEnd,omitzero"`
	Blocks  int64     `json:"blocks"` // read since the start
	Bad     int64     `json:"bad"`    // of them
}

// Rot is what became, since the start, of what the scrub found on a node's disks.
type Rot struct {
	Repaired     uint64 `json:"repaired"`     // from another replica, or from memory
	Unrepairable uint64 `json:"unrepairable"` // no replica has it whole
	// Damaged counts what is unrepairable now. It falls when blocks are overwritten or freed.
	Damaged uint64 `json:"damaged,omitempty"`
	// objects that this node, as their primary, compared on all replicas
	Compared uint64 `json:"compared"`
	Differ   uint64 `json:"differ"` // those that were not equal
}

// Space sums a node's disks. A file system with several of them counts once.
func (s *Self) Space() (size, used, avail uint64) {
	for _, d := range s.Disks {
		n := uint64(max(d.Sharing, 1))
		size, used, avail = size+d.Size/n, used+d.Used/n, avail+d.Avail/n
	}
	return size, used, avail
}

// DiskDoubt is the answer of /v1/disk/doubt.
type DiskDoubt struct {
	Doubt string `json:"doubt,omitempty"` // absent: nothing speaks against the directory
}

// DiskRequest is the body of /v1/disk/add, /v1/disk/doubt and /v1/disk/remove.
type DiskRequest struct {
	Disk string `json:"disk"` // its directory; to remove it its id will do
}

// Usage is what VDIs hold, by vid, each counted once (not once per copy).
type Usage map[uint32]uint64

// FormatRequest is the body of /v1/format.
type FormatRequest struct {
	Copies    int  `json:"copies"`
	MinCopies int  `json:"minCopies"`
	PGs       int  `json:"pgs"`
	Force     bool `json:"force"` // also when it is formatted: every VDI is lost
	Few       bool `json:"few"`   // also when there are fewer nodes than copies
	// Authority is taken over by a secure node; absent: it makes one.
	Authority *trust.AuthorityPair `json:"authority,omitempty"`

	Code     string `json:"code,omitempty" description:"an erasure code such as 4:2, in place of copies"`
	Compress *bool  `json:"compress,omitempty" description:"compress data at rest; absent: true with code, false with copies, otherwise false"`
}

// CheckRequest says what to check.
type CheckRequest struct {
	Groups []uint32 `json:"groups,omitempty"` // none: all
	// Root is the root vid of a disk, to check its objects alone; 0: all.
	Root uint32 `json:"root,omitempty"`
}

// CheckEvent is one line of /v1/check.
type CheckEvent struct {
	Node    state.NodeID `json:"node"`
	Groups  int          `json:"groups"` // checked by that node so far
	Total   int          `json:"total"`  // groups it has to check
	Objects uint64       `json:"objects"`
	Checked []uint32     `json:"checked,omitempty"` // groups compared since the node's last line
	// something is not as it should be, and could not be repaired
	Finding string `json:"finding,omitempty"`

	// Bad blocks and lost tables that the node found so far, on all replicas: those that are
	// repaired, and those that are not.
	Repaired uint64 `json:"repaired,omitempty"`
	Left     uint64 `json:"left,omitempty"`
	// Bad or missing shards, which are counted above too.
	ShardsRepaired uint64 `json:"shardsRepaired,omitempty"`
	ShardsLeft     uint64 `json:"shardsLeft,omitempty"`

	Error string `json:"error,omitempty"` // the check itself could not go on there
	End   bool   `json:"end,omitempty"`   // the last line, or this node's last in the whole
}

// Addr is the node's host:port.
func (n *Node) Addr() string { return net.JoinHostPort(n.Host, strconv.Itoa(n.Port)) }

// Done is the answer to a request that has nothing else to tell.
type Done struct {
	OK bool `json:"ok"`
}
