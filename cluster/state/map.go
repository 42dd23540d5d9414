package state

import (
	"cmp"
	"strconv"
	"time"
)

// NodeID numbers a node. Given by the state machine at registration, from 0, never reused.
type NodeID uint32

// NoNode stands where no node is meant.
const NoNode NodeID = ^NodeID(0)

// GroupID numbers a placement group: pool<<16 | index within the pool.
type GroupID uint32

// Member is one incarnation of a node (R5): what in-sync sets, primaries and leases name.
type Member struct {
	Node NodeID `json:"node"`
	Inc  uint64 `json:"inc"`
}

// Map is the agreed state: everything that raft decides. A *Map handed out is never changed again;
// Apply returns a new one that shares what stayed the same.
type Map struct {
	Index uint64 `json:"index"` // raft index of the last command applied
	// Raised is the level that the cluster was raised to; 0: it never was. Level and AtLevel read
	// it.
	Raised int `json:"level,omitempty" level:"2"`

	Cluster  string     `json:"cluster"` // identity of this cluster, "" before format
	Created  time.Time  `json:"created"`
	Epoch    uint64     `json:"epoch"` // rises with every change of the nodes in service
	Epochs   []Epoch    `json:"epochs"`
	Settings Settings   `json:"settings"`
	Pools    []*Pool    `json:"pools"`
	Nodes    []*Node    `json:"nodes"` // ordered by ID; removed nodes stay, marked
	Groups   []*Group   `json:"groups"`
	VDIs     []*VDI     `json:"vdis"` // ordered by Vid
	ShutDown bool       `json:"shutDown"`
	NextNode NodeID     `json:"nextNode"`
	NextSess uint64     `json:"nextSess"`
	Sessions []*Session `json:"sessions"` // live write sessions, ordered by ID
	Recent   recent     `json:"recent"`   // outcomes of the newest commands

	// Access says who may do what, if the cluster is secure.
	Access Access `json:"access,omitzero" level:"2"`

	// FirstTerm is the term of new groups: 1. After the cluster was formatted again it is above
	// every term of before, so that no message of before can pass for current.
	FirstTerm uint64 `json:"firstTerm"`

	// DefaultPool gets the new disks that ask for no number of copies.
	DefaultPool uint16 `json:"defaultPool,omitempty" level:"2"`
	// Transfers are the families whose number of copies is changing.
	Transfers []*Transfer `json:"transfers,omitempty" level:"2"`

	// Trust says who belongs to a secure cluster; nil: the cluster is open.
	Trust *Trust `json:"trust,omitempty" level:"2"`

	// Rescues are the times that the cluster continued without its quorum, oldest first.
	Rescues []Rescue `json:"rescues,omitempty" level:"3"`

	// TrashClock is the time that leaders have measured while the trash was not empty (AgeTrash).
	TrashClock time.Duration `json:"trashClock,omitempty" level:"3"`

	// SpaceHistory is the space in use over the last days, oldest first.
	SpaceHistory []SpaceSample `json:"spaceHistory,omitempty" level:"3"`

	// Mirrors are the mirror sets, ordered by name (mirror.go).
	Mirrors []*MirrorSet `json:"mirrors,omitempty" level:"3"`

	// Lineage tells this history from others with the same indexes (lineage.go).
	Lineage []Mark `json:"lineage,omitempty" level:"4"`
	// WriteCounts tell a node's directory from older images of it (writecounts.go).
	WriteCounts map[NodeID]uint64 `json:"writeCounts,omitempty" level:"4"`

	// BackupTargets are the targets of backup runs, by their last change (backuptargets.go).
	BackupTargets []BackupTarget `json:"backupTargets,omitempty" level:"4"`

	// Acknowledgements are the findings that an operator knows of (acknowledge.go).
	Acknowledgements []*Acknowledgement `json:"acknowledgements,omitempty" level:"5"`

	// Tenants manage their own VDIs within a quota. They are ordered by name (tenants.go).
	Tenants []*Tenant `json:"tenants,omitempty" level:"4"`

	// Exports are the VDIs that NVMe hosts may use, ordered by UUID (exports.go).
	Exports []*Export `json:"exports,omitempty" level:"4"`
	// HostSerials count the renewals of hosts' secrets, by NQN (hostsecrets.go).
	HostSerials map[string]uint64 `json:"hostSerials,omitempty" level:"4"`

	// ShortNodes have a drive so full that minutely snapshots give way (minutely.go).
	ShortNodes []ShortNode `json:"shortNodes,omitempty" level:"5"`

	// Merged are the collected layers that older copies may have, ordered by vid (merged.go).
	Merged []MergedLayer `json:"merged,omitempty" level:"6"`

	// Derived from the rest.
	starts []int  // where each pool's groups begin in Groups, and where the last pool's end
	dir    *index // the VDIs by vid, by name and by parent

	groupless bool // ReadBrief has found no groups
}

// Epoch records who was in service from a moment on.
type Epoch struct {
	Epoch uint64    `json:"epoch"`
	Time  time.Time `json:"time"`
	Nodes []NodeID  `json:"nodes"`
}

// Settings are the values `cluster set` changes at run time.
type Settings struct {
	// A node that is down for RebuildAfter is out: others get its groups. Default 10 min.
	RebuildAfter time.Duration `json:"rebuildAfter"`
	// ResumeWait is how long a set waits for more members after all have restarted (R6). Default 30
	// s.
	ResumeWait time.Duration `json:"resumeWait"`

	// Bytes per second. A speed is the most that the work takes, a floor is what it always gets.
	RecoverySpeed int64 `json:"recoverySpeed"` // resync, for each node; 0: default 100 MiB/s
	RecoveryFloor int64 `json:"recoveryFloor"` // 0: default 10 MiB/s
	ScrubSpeed    int64 `json:"scrubSpeed"`    // for each disk; 0: default 10 MiB/s
	ScrubFloor    int64 `json:"scrubFloor"`    // 0: default 1 MiB/s

	// CollectSpeed is how many objects a node's collector frees in a second; 0: default 4096.
	CollectSpeed int64 `json:"collectSpeed"`

	// TrashTime is how long deleted VDIs are kept; 0: there is no trash.
	TrashTime time.Duration `json:"trashTime,omitempty" level:"3"`

	// Placement is ByCapacity, or empty: then vnodes alone decide a node's share.
	Placement string `json:"placement,omitempty" level:"3"`
	// FillLimit is how full copying may make a drive, in percent; 0: DefaultFillLimit.
	FillLimit int `json:"fillLimit,omitempty" level:"3"`

	// EncodeAfter is how long data rests before it is encoded; 0: DefaultEncodeAfter.
	EncodeAfter time.Duration `json:"encodeAfter,omitempty" level:"3"`
}

// Pool is one redundancy and the placement groups that have it.
type Pool struct {
	ID        uint16 `json:"id"`
	Copies    int    `json:"copies"`
	MinCopies int    `json:"minCopies"`
	PGs       int    `json:"pgs"` // a power of two
	// Class is that of the drives that keep its groups; "": all drives.
	Class string `json:"class,omitempty" level:"3"`
	// Code says how blocks at rest are stored; zero: as plain copies. It never changes.
	Code Coding `json:"code,omitzero" level:"3"`
	// Removed is set on the stub of a removed pool, which has only its ID (pools.go).
	Removed *RemovedPool `json:"removed,omitempty" level:"3"`
}

// Node is one storage node or gateway (VNodes == 0).
type Node struct {
	ID       NodeID    `json:"id"`
	UUID     string    `json:"uuid"` // of its directory; also its raft server ID
	Addr     string    `json:"addr"` // host:port that peers dial
	Gossip   string    `json:"gossip"`
	NBD      string    `json:"nbd"`
	Zone     string    `json:"zone"`            // "" : the node is a zone of its own
	VNodes   int       `json:"vnodes"`          // weight
	Disk     uint64    `json:"disk"`            // bytes of all its disks
	Disks    []Disk    `json:"disks,omitempty"` // those that it stores on now (store rule 21)
	Inc      uint64    `json:"inc"`             // its current incarnation; 0 before the first
	Boot     string    `json:"boot"`            // boot id of its machine at registration
	Up       bool      `json:"up"`              // in service: this incarnation has had a lease
	Ended    bool      `json:"ended"`           // this incarnation never gets a lease again
	Since    time.Time `json:"since"`           // of Up's last change
	Out      bool      `json:"out"`             // others get its groups
	Draining bool      `json:"draining"`
	Removed  bool      `json:"removed"`
	// Kept are earlier incarnations that sets still name, and of which the node has every write
	// that was acknowledged: since then its processes ended in order, or its machine went on
	// (resume.go).
	Kept []uint64 `json:"kept,omitempty" level:"2"`
	// Former are the UUIDs that it had before it was replaced. They are never used again.
	Former []string `json:"former,omitempty" level:"3"`
	// FixedVNodes says that VNodes decides its share, even if it is DefaultVNodes.
	FixedVNodes bool `json:"fixedVNodes,omitempty" level:"3"`
	// Classes are those that an operator gave to its drives, by UUID (ClassOf).
	Classes map[string]string `json:"classes,omitempty" level:"3"`
	// Name is for people, and need not be unique (nodenames.go).
	Name string `json:"name,omitempty" level:"3"`
	// Maintenance is set while the node may stop at any moment.
	Maintenance *Maintenance `json:"maintenance,omitempty" level:"3"`
	// Diverged says that it registered with copies that are served only by force.
	Diverged bool `json:"diverged,omitempty" level:"4"`
	// PeerAddrs are the addresses (IP:port) that other nodes prefer to Addr.
	PeerAddrs []string `json:"peerAddrs,omitempty" level:"4"`
	// Portal is where it serves NVMe/TCP (IP:port); "": nowhere.
	Portal string `json:"portal,omitempty" level:"4"`
	// Unchecked describes its older copies that groups have just forgotten (dispute.go).
	Unchecked *UncheckedCopies `json:"unchecked,omitempty" level:"7"`
}

// Disk is a disk of a node, by the identity that is stored on it. A disk belongs to one node.
type Disk struct {
	UUID  string `json:"uuid"`
	Bytes uint64 `json:"bytes"`
	Class string `json:"class,omitempty" level:"3"` // as its node reports it; see Node.ClassOf
}

// Group is one placement group (PG).
type Group struct {
	ID      GroupID  `json:"id"`
	Term    uint64   `json:"term"`    // rises with every change of InSync or Primary
	Target  []NodeID `json:"target"`  // the nodes that should have it, preferred primary first
	InSync  []Member `json:"inSync"`  // who has every acknowledged write
	Primary Member   `json:"primary"` // Node == NoNode: none
	// Granted is the term at which Primary got the role. While it stays the same, the primary goes
	// on under new terms without activating again.
	Granted uint64 `json:"granted"`
	// Back is for a set whose members have all ended: the new incarnations of those that returned
	// (R6). The set resumes when all have returned, or after Settings.ResumeWait.
	Back []Member `json:"back,omitempty"`
	// Unasked are members of InSync without which the set resumed last. They may have writes that
	// it does not have.
	Unasked []Member `json:"unasked,omitempty" level:"2"`
	// Old are the older copies that nodes keep, also nodes that are down (older.go).
	Old []OldCopy `json:"old,omitempty" level:"2"`
	// LostAt is when the last member in service ended; zero while one is in service.
	LostAt time.Time `json:"lostAt"`
	// NoCopy is the term under which the primary said that no member that answers has a copy,
	// itself included: their disks failed. While Term is the same, the group waits for a member
	// that has a copy, or for Force.
	NoCopy uint64 `json:"noCopy,omitempty"`
	// Forced is the term that Force gave last. Its primary serves what there is, even nothing.
	Forced uint64 `json:"forced,omitempty"`
	// SetBack is the term that Force gave last when it gave up flushed writes. No copy disputes the
	// group for an entry of an earlier term.
	SetBack uint64 `json:"setBack,omitempty" level:"7"`
	// Disputed are the nodes whose copies have flushed writes that the group lacks (dispute.go).
	Disputed []NodeID `json:"disputed,omitempty" level:"7"`
	// DisputedTerm is the term of the last of those writes. It stays after a Force that has chosen
	// them, as the one exception to SetBack.
	DisputedTerm uint64 `json:"disputedTerm,omitempty" level:"7"`
	// Differences are what the primary has found in the copies of Disputed, and Settled is what it
	// has last restored of one (differences.go).
	Differences []Difference `json:"differences,omitempty" level:"8"`
	Settled     *Settlement  `json:"settled,omitempty" level:"8"`
	// Resumes counts how often the set went on after all its members had restarted, or by force
	// (R17).
	Resumes   uint64 `json:"resumes"`
	ResumedAt uint64 `json:"resumedAt,omitempty"` // map index of the last time
	// Recovered is the last number that survived resume number RecoveredAt. Clients send again what
	// lies beyond.
	Recovered   uint64 `json:"recovered"`
	RecoveredAt uint64 `json:"recoveredAt"`

	// Holders have the shards of the group's stripes, by position (holders.go). An entry is NoNode
	// if its node was removed or given up. The list is empty if the pool has no code, and until the
	// cluster has had enough nodes for it.
	Holders []NodeID `json:"holders,omitempty" level:"3"`
	// NextHolders are the nodes that should hold the shards; nil: Holders are.
	NextHolders []NodeID `json:"nextHolders,omitempty" level:"3"`
	// HoldersAt is the map index of the last change of Holders or NextHolders.
	HoldersAt uint64 `json:"holdersAt,omitempty" level:"3"`
	// GaveUp is the term that Force gave last to a group with holders. A stripe of an earlier term
	// is lost if all holders have answered and fewer than K have its shards. It is 0 again when no
	// lost stripe is left.
	GaveUp uint64 `json:"gaveUp,omitempty" level:"3"`
}

// Lost says whether no member that answers has a copy of the group.
func (g *Group) Lost() bool { return g.NoCopy == g.Term }

// VDIState is what may be done with a VDI.
type VDIState uint8

const (
	Working VDIState = iota // written through its name
	Closing                 // a snapshot is being taken: new writes are parked (R22)
	Frozen                  // a snapshot: read-only for ever
	Deleted                 // nobody may open it; the collector frees what no living VDI sees
)

// VDI is one entry of the directory: a working VDI or a snapshot.
type VDI struct {
	Vid      uint32    `json:"vid"`
	Gen      uint64    `json:"gen"`    // raft index of its creation (rule 11)
	Name     string    `json:"name"`   // of its disk; but see outlived.go
	Tag      string    `json:"tag"`    // of a snapshot
	SnapID   uint32    `json:"snapID"` // 1, 2, … of a snapshot; 0 of a working VDI
	State    VDIState  `json:"state"`
	Size     uint64    `json:"size"`    // bytes
	Parent   uint32    `json:"parent"`  // vid beneath, 0: none
	Root     uint32    `json:"root"`    // of the family: the first half of every object key
	RootGen  uint64    `json:"rootGen"` // Gen of the root when the family began
	Disk     uint64    `json:"disk"`    // raft index at which its disk began (outlived.go)
	Pool     uint16    `json:"pool"`
	Created  time.Time `json:"created"`
	Frozen   time.Time `json:"frozen"`
	Shared   bool      `json:"shared"`  // several writers at once
	Next     uint32    `json:"next"`    // of a frozen VDI: the vid that took its name over
	Closing  uint64    `json:"closing"` // id (raft index) of the snapshot being taken
	CloseTag string    `json:"closeTag"`
	// CloseWith are the vids of other VDIs whose snapshots are taken at the same moment.
	CloseWith []uint32 `json:"closeWith,omitempty" level:"2"`
	LastSnap  uint32   `json:"lastSnap"` // of a working VDI: its last snapshot's number
	SessGen   uint64   `json:"sessGen"`  // current session generation (R14)
	// SessFor is the client that SessGen was granted to; "": none, the generation only fences, or
	// the VDI is shared.
	SessFor string `json:"sessFor,omitempty"`
	// SessFirst is the generation that later ones up to SessGen have only resumed
	// (OpenSess.Resumes). 0: SessGen resumed none.
	SessFirst uint64 `json:"sessFirst,omitempty" level:"6"`
	// Tenure says which earlier generations may still be resumed (tenure.go).
	Tenure Tenure `json:"tenure,omitzero" level:"7"`
	// Handover says that another client may take the VDI over from the one that writes it.
	Handover *Handover `json:"handover,omitempty" level:"2"`
	// UID lasts as long as the disk, which its identity does not. Snapshots get it when they
	// outlive their disk. Revision is the map index of the disk's last change (precondition.go).
	UID      string `json:"uid,omitempty" level:"12"`
	Revision uint64 `json:"revision,omitempty" level:"12"`
	// RolledBackTo is the snapshot that a working VDI still equals: it has had no writer and no
	// other size since its rollback.
	RolledBackTo VidGen `json:"rolledBackTo,omitzero" level:"12"`
	// ByRule says that the cluster took the snapshot by its disk's rule (SnapshotsSetting), and may
	// delete it. A working VDI has it while such a snapshot is being taken.
	ByRule bool `json:"byRule,omitempty" level:"2"`
	// ByTenant says that a tenant, or its own rule, asked for the snapshot. A working VDI has it as
	// it has ByRule. OwnRule says that the tenant has set the working VDI's rule.
	ByTenant bool `json:"byTenant,omitempty" level:"5"`
	OwnRule  bool `json:"ownRule,omitempty" level:"5"`
	// OwnProtection says that a tenant has protected the snapshot, and may end that (protect.go).
	OwnProtection bool `json:"ownProtection,omitempty" level:"12"`
	// Ceilings are the I/O limits that an operator has set on a tenant's VDI (ceilings.go).
	Ceilings map[string]string `json:"ceilings,omitempty" level:"5"`
	// Quiesce is the request for a quiesced snapshot that a working VDI takes part in, and
	// Unquiesced what went wrong with the last one (quiesce.go).
	Quiesce    *Quiesce    `json:"quiesce,omitempty" level:"4"`
	Unquiesced *Unquiesced `json:"unquiesced,omitempty" level:"4"`
	// QuiesceID is the request for which a snapshot was taken. Quiesced says that its guest was
	// frozen all the while.
	QuiesceID uint64 `json:"quiesceID,omitempty" level:"4"`
	Quiesced  bool   `json:"quiesced,omitempty" level:"4"`
	// Minutely says that a ByRule snapshot is one of the minutely series (minutely.go). A working
	// VDI has it as it has ByRule.
	Minutely bool `json:"minutely,omitempty" level:"5"`
	// Unwritten says that a working VDI has had no writer since its last minutely snapshot (W3).
	Unwritten bool `json:"unwritten,omitempty" level:"5"`
	// Shortened is when a working VDI last lost minutely snapshots for lack of space (W4).
	Shortened time.Time `json:"shortened,omitzero" level:"5"`
	// Absences are the times for which rollbacks had left a snapshot's branch, oldest first.
	Absences []Absence `json:"absences,omitempty" level:"5"`
	// Prepared is the map index that a working VDI's next GroupRollback uses (rollbacks.go).
	Prepared uint64 `json:"prepared,omitempty" level:"5"`
	// Held says that clients still read a Deleted VDI. It stays whole until the last of them has
	// gone.
	Held bool `json:"held,omitempty" level:"2"`
	// Trash says that a Deleted VDI is kept, and can be brought back (trash.go).
	Trash *Trash `json:"trash,omitempty" level:"3"`
	// Origin is the snapshot of which this one is a copy, restored from a backup, in whatever
	// cluster (Map.OriginOf).
	Origin string `json:"origin,omitempty" level:"2"`
	// UniqueOrigin says that a snapshot was taken at level 3, so no other one has its origin.
	UniqueOrigin bool `json:"uniqueOrigin,omitempty" level:"3"`
	// FrozenAt is the map index at which a snapshot was taken. Arrived is that at which a fill or a
	// transfer last completed a layer. Both are 0 if that was below level 6.
	FrozenAt uint64 `json:"frozenAt,omitempty" level:"6"`
	Arrived  uint64 `json:"arrived,omitempty" level:"6"`
	// Altered is the map index at which a snapshot's content may last have changed (altered.go).
	Altered uint64 `json:"altered,omitempty" level:"6"`
	// Agreed says that a mirror's altered snapshot was compared with the standby's (M12).
	Agreed *Agreement `json:"agreed,omitempty" level:"6"`
	// LastBackup is the time of the newest snapshot of a working VDI that was backed up (BackedUp).
	LastBackup time.Time `json:"lastBackup,omitzero" level:"3"`
	// Former are the identities that restores in place have ended, newest first. Its backups may
	// have one that none of its snapshots has.
	Former []uint64 `json:"former,omitempty" level:"12"`
	// MirrorID is what both sites know a working VDI of a mirror set by, whatever its name is.
	MirrorID string `json:"mirrorID,omitempty" level:"3"`
	// Mirror is the set in whose round a snapshot was taken. Common says that both sites have it.
	Mirror string `json:"mirror,omitempty" level:"3"`
	Common bool   `json:"common,omitempty" level:"3"`
	// Moment says that a snapshot belongs to the history of a mirror set (mirrorhistory.go).
	Moment *InMoment `json:"moment,omitempty" level:"4"`
	// ExportUUID names it to NVMe hosts. It outlasts the export, a rename and a rollback.
	ExportUUID string `json:"exportUUID,omitempty" level:"4"`
	// Grants goes with ExportUUID. It has the incarnation of each host's next grant, by a hash of
	// its NQN, and under "" that of all other hosts (grants.go).
	Grants map[string]uint64 `json:"grants,omitempty" level:"5"`
	// Physical4K goes with ExportUUID too. It says that hosts see physical blocks of 4 KiB. A UUID
	// from before level 5 keeps its 512 bytes.
	Physical4K bool `json:"physical4K,omitempty" level:"5"`
	// Encryption says how its blocks are encrypted; nil: they are not.
	Encryption *Encryption `json:"encryption,omitempty" level:"2"`
	// Settings of the disk by their keys, and its attributes by theirs, in order (disksettings.go).
	Settings   map[string]string `json:"settings,omitempty" level:"2"`
	Attributes []Attribute       `json:"attributes,omitempty" level:"2"`
	// Reconnect is the map index from which on NBD clients have to have connected: those that did
	// before do not know the size. 0: all may stay.
	Reconnect uint64 `json:"reconnect,omitempty" level:"2"`
	// Collected marks the groups that reported a Deleted VDI collected (R24): a bitmap by their
	// index in the pool.
	Collected []byte `json:"collected,omitempty"`
	// Base says that a dead VDI is, or was, kept as the base of the snapshot above it (bases.go).
	Base *Base `json:"base,omitempty" level:"3"`

	// Fill says that the layer is still being restored or imported (fill.go).
	Fill *Fill `json:"fill,omitempty" level:"5"`
}

// Identity tells a VDI from others that have its name at another time. It stays the same when a
// snapshot of a working VDI is taken, which gives the VDI another vid and generation. It is another
// one when the VDI was deleted and created again.
//
// VDIs with different names can share an identity: the copies of a mirror set that has returned to
// a round, and snapshots whose layers began in one command. A Ref tells them apart.
func (v *VDI) Identity() uint64 {
	if v.SnapID != 0 {
		return v.Gen
	}
	return v.Disk
}

// Address is what the VDI is opened by: NAME, or for a snapshot NAME:TAG, or NAME:NUMBER if it has
// no tag.
func (v *VDI) Address() string {
	if v.SnapID == 0 {
		return v.Name
	}
	return v.Name + ":" + cmp.Or(v.Tag, strconv.FormatUint(uint64(v.SnapID), 10))
}

// Dead says that the VDI is deleted, not in the trash, no fill, and has no reader: it is the
// collector's.
func (v *VDI) Dead() bool { return v.State == Deleted && !v.Held && v.Trash == nil && v.Fill == nil }

// Session is a client's right to write one VDI (R14), or to go on reading one that is deleted.
type Session struct {
	ID     uint64 `json:"id"`
	Vid    uint32 `json:"vid"`    // follows the working VDI when a snapshot is taken
	Gen    uint64 `json:"gen"`    // the VDI's SessGen when it was granted
	Client string `json:"client"` // unique to each client process
	Holder Member `json:"holder"` // the node whose lease keeps it alive; NoNode: renewals do
	Owner  string `json:"owner"`  // for people: host:port or program
	// Replayed is a map index. The client has sent again what groups had lost of its acknowledged
	// writes when they resumed up to there (R17), and has made it durable.
	Replayed uint64    `json:"replayed,omitempty"`
	Since    time.Time `json:"since"`
	// Read says that the client only reads.
	Read bool `json:"read,omitempty" level:"2"`
	// Heir says that a client that reads may take the VDI over (handover.go).
	Heir bool `json:"heir,omitempty" level:"2"`
	// Hook says that the client can freeze guests (quiesce.go).
	Hook bool `json:"hook,omitempty" level:"4"`
	// Fills says that the client writes the blocks that a fill lacks (fill.go). Read is set too.
	Fills bool `json:"fills,omitempty" level:"5"`
	// Guest is the process or device for which the session was opened, for people; "": unknown.
	Guest string `json:"guest,omitempty" level:"6"`
	// Ticket is a value that one of the VDI's attributes must have while the session lasts.
	Ticket string `json:"ticket,omitempty" level:"8"`
	// Pins says that a reader is a guest whose VDI must not be deleted or replaced (G12).
	Pins bool `json:"pins,omitempty" level:"9"`
}
