package state

import "time"

// Result is what Apply says of a command: given to whoever proposed it.
type Result struct {
	Index uint64   `json:"index"`
	Code  Code     `json:"code"` // 0: done
	Error string   `json:"error,omitempty"`
	Node  NodeID   `json:"node,omitempty"` // Register
	Vid   uint32   `json:"vid,omitempty"`  // of commands on VDIs; FreezeVDI: the new working vid
	Sess  *Session `json:"sess,omitempty"`

	Blocker Blocker `json:"blocker,omitempty" level:"6"` // of a refusal as Busy
}

// CommandResult remembers an outcome for a proposer that asks again.
type CommandResult struct {
	ID     string `json:"id"`
	At     int64  `json:"at,omitempty"` // the command's time, Unix milliseconds
	Result Result `json:"result"`
}

// Code says why a command was refused.
type Code uint8

const (
	OK          Code = iota
	Stale            // compare-and-set failed: the state moved on; look again
	Exists           // name or tag exists
	Missing          // no such VDI, snapshot, node, session
	Invalid          // the command makes no sense (bad size, bad name)
	Unformatted      // the cluster is not formatted
	Formatted        // it already is
	Busy             // in use: held by another client, a snapshot is being taken
	Wrong            // node of another cluster, unknown incarnation, duplicate identity
	TooFew           // the set would have fewer than min-copies (R10)
	Denied           // the proposer lacks the right; a node says so in place of proposing
	OverQuota        // the proposer's tenant would exceed a limit
	Changed          // a precondition does not hold (Command.If)
)

// Format makes the cluster out of the nodes registered with raft so far.
type Format struct {
	Cluster   string `json:"cluster"`
	Copies    int    `json:"copies"`
	MinCopies int    `json:"minCopies"` // 0: default (1 for 1 or 2 copies, else 2)
	PGs       int    `json:"pgs"`       // 0: default 2048
	Force     bool   `json:"force"`     // format again, under a new identity: every VDI is lost
	// Level is what the cluster begins with: 0 for level 1. All nodes must be known to be able to
	// do it.
	Level int `json:"level,omitempty" level:"2"`
	// Secure makes a cluster that requires TLS. It begins with one node, whatever MinCopies is.
	Secure *Founding `json:"secure,omitempty" level:"2"`
	// Code is that of the first pool, as in Layout.With.
	Code *Coding `json:"code,omitempty" level:"3"`
}

// Register makes a node, or a node's new incarnation, known (R5, R6).
type Register struct {
	UUID, Addr, Gossip, NBD, Zone string

	VNodes  int
	Disk    uint64
	Disks   []Disk `json:",omitempty"`
	Cluster string // "" for a fresh directory; otherwise must be this cluster's
	PrevInc uint64 // what the directory remembers as its incarnation before Inc
	// History are all incarnations that the directory remembers. The one that the map has of this
	// node must be PrevInc or among them. Otherwise the directory is an older copy, or another
	// node's, and is refused (R5). Incarnations that were never registered are here, too.
	History []uint64 `json:",omitempty"`
	Inc     uint64
	// Boot is the machine's boot id. If it is the previous incarnation's, that one is dead: this
	// one holds the directory's lock (R8).
	Boot   string
	Leased []Member // who else had a lease when the leader wrote this
	// Kept are the earlier incarnations of which the directory has every acknowledged write
	// (Node.Kept).
	Kept []uint64 `json:",omitempty" level:"2"`
	// Replaces is the UUID of the node whose number and drives a new UUID takes over (replace.go).
	Replaces string `json:",omitempty" level:"3"`
	// Diverged says that its copies are from an old image, or from a history that was given up.
	Diverged bool `json:",omitempty" level:"4"`
}

// Ended says that members are gone for sure: their leases ran out, or their guardians saw them exit
// (R8).
type Ended struct {
	Members []Member // who ended
	Leased  []Member // who had a lease
	Why     string
	IfDown  bool // only members that have not been in service
}

// InService says that members hold leases (first lease of an incarnation): Node.Up, a new epoch.
type InService struct {
	Members []Member
	Leased  []Member
}

// Resume lets sets go on whose members have all restarted (R6, R7).
type Resume struct {
	Groups []GroupTerm
	Leased []Member
}

// GroupTerm names a group at a term, for compare-and-set.
type GroupTerm struct {
	Group GroupID
	Term  uint64
}

// SyncChange is a primary's proposal to change in-sync sets, or to hand groups over. Groups that
// have a newer term are skipped. If all are, Result.Code is Stale.
type SyncChange struct {
	By      Member // the primary that proposes
	Changes []SetChange
	Leased  []Member // filled in by the leader
}

// SetChange changes one group.
type SetChange struct {
	Group  GroupID
	Term   uint64
	Add    []Member // now in sync (R11)
	Remove []Member // missed something (R10), or no longer in Target and replaced
	// To hands the primary's role to this in-sync member; NoNode: keep it. A primary that names
	// itself takes a new term. So an older proposal whose outcome it does not know has no effect
	// any more (R9).
	To NodeID
	// NoCopy says that neither the primary nor any member that answers has a copy any more
	// (Group.NoCopy). Nothing else is changed with it.
	NoCopy bool `json:",omitempty"`
	// NoOld is a node's own word that it wants to delete its older copy (Group.Old). By need not be
	// the primary. Nothing else is changed with it.
	NoOld bool `json:",omitempty" level:"2"`
	// Dispute is a node's own word that its copy has flushed writes which the group lacks
	// (Group.Disputed): the term of the last of them. By need not be the primary. Nothing else is
	// changed with it.
	Dispute uint64 `json:",omitempty" level:"7"`
	// Compared is what the group lacks of a disputing copy. Nothing else is changed with it.
	Compared *Comparison `json:",omitempty" level:"8"`
	// Awaited says that requests wait for Remove. In a shutdown no member leaves otherwise, so that
	// any of them can continue afterwards.
	Awaited bool `json:",omitempty" level:"7"`
}

// Recovered says how far a resumed set recovered (R17).
type Recovered struct {
	By     Member
	Groups []GroupRecovered
}

type GroupRecovered struct {
	Group GroupID
	Term  uint64
	LSN   uint64
}

// NodeOut gives a node's groups to others (Out), takes that back, drains, or removes it.
type NodeOut struct {
	Node   NodeID
	Out    bool
	Drain  bool
	Remove bool
	IfDown bool // refused if the node is in service when this is applied: it came back meanwhile
}

// Disks says which disks a node stores on from now on.
type Disks struct {
	By    Member
	Disks []Disk
	// FixedVNodes says that the node was started with --vnodes (Node.FixedVNodes).
	FixedVNodes bool `json:",omitempty" level:"3"`
}

// Set changes a setting by the name `cluster set` uses.
type Set struct{ Key, Value string }

// Shutdown marks the cluster as being stopped on purpose (true) or started again.
type Shutdown struct{ Down bool }

// AddPool makes placement groups for another redundancy.
type AddPool struct{ Copies, MinCopies, PGs int }

type CreateVDI struct {
	Name   string
	Size   uint64
	Copies int // 0: the default pool's
	Shared bool

	Encryption *Encryption `json:",omitempty" level:"2"`
	// Class is that of the VDI's drives: empty for the default pool's, AnyClass for all.
	Class string `json:",omitempty" level:"3"`
	// Code asks for an erasure code, or for other compression than the default: see Layout.With.
	Code *Coding `json:",omitempty" level:"3"`
}

// DeleteVDI marks a VDI or one snapshot deleted. Clients that read it go on reading (VDI.Held).
type DeleteVDI struct {
	Name  string
	Snap  string // tag or number; "": the working VDI
	Force bool   // also when a client holds it (its session is fenced)
	// Snapshots, if not 0, has all snapshots of the name deleted, too. It is the index of the map
	// in which somebody looked at them. If there is another one since, or another disk of that
	// name, the outcome is Stale.
	Snapshots uint64 `json:",omitempty" level:"2"`
	// ByRule, if not 0, is the generation of a snapshot that its disk's rule gives up (VDI.ByRule).
	// If the name or the number is another one's by then, the outcome is Stale.
	ByRule uint64 `json:",omitempty" level:"2"`
	// Purge bypasses the trash. Unless Snap is set, it also purges what the trash has of the disk.
	Purge bool `json:",omitempty" level:"3"`
	// Minutely also deletes the minutely snapshots of a working VDI, which no rule would thin any
	// more. Clients of the original protocol need them: they delete a VDI in order to roll it back.
	Minutely bool `json:",omitempty" level:"5"`
}

// CloseVDI begins a snapshot (R22). Result.Index is the closing id.
type CloseVDI struct {
	Name, Tag string
	// ByRule, if not 0, has the snapshot taken by the disk's rule (VDI.ByRule). It is the
	// generation of the working VDI for which one was due. If there is another one since, the
	// outcome is Stale: so no two leaders take the same one.
	ByRule uint64 `json:",omitempty" level:"2"`
	// Also are other VDIs that get a snapshot at the same moment, under the same tag.
	Also []string `json:",omitempty" level:"2"`
	// Quiesce has the VDIs' guest frozen first. Result.Index is then the request's id (quiesce.go).
	Quiesce bool `json:",omitempty" level:"4"`
	// Minutely makes it a batch of minutely snapshots. It needs ByRule.
	Minutely bool `json:",omitempty" level:"5"`
}

// FreezeVDI completes a snapshot: every group of the pool has reported, at these terms, that all
// writes to the vid are durable. What was closed with this VDI is frozen with it.
type FreezeVDI struct {
	Vid     uint32
	Closing uint64
	Terms   []uint64 // by index in the pool; Stale if one moved on
	// Others has the terms of the other pools that the VDIs are in.
	Others []PoolTerms `json:",omitempty" level:"2"`
}

// PoolTerms are the terms of a pool's groups, by index.
type PoolTerms struct {
	Pool  uint16
	Terms []uint64
}

// AbortClose gives a snapshot up, and those that were begun with it.
type AbortClose struct {
	Vid     uint32
	Closing uint64
	Why     string
}

type CloneVDI struct {
	Name, Snap, New string
	// Adopt has a clone that takes the name of its deleted disk keep that disk's snapshots. Clients
	// of the original protocol roll back in this way.
	Adopt bool `json:",omitempty" level:"2"`
	// Shared lets several clients write the clone at once. It is not inherited from the snapshot.
	Shared bool `json:",omitempty" level:"3"`
}

// Rollback has a working VDI begin again as one of its snapshots. It is refused while a client has
// the VDI open for writing, whose memory is of the VDI as it was. Sessions that read it end.
type Rollback struct {
	Name, Snap string
	// Purge keeps the replaced contents out of the trash.
	Purge bool `json:",omitempty" level:"3"`
	// Undo, in place of Snap, returns to what the last rollback replaced.
	Undo bool `json:",omitempty" level:"3"`
	// InPlace, in place of Snap, continues with the VDI's staging VDI (inplace.go).
	InPlace *InPlace `json:",omitempty" level:"12"`
}

type ResizeVDI struct {
	Name string
	Size uint64
	// Reconnect has the VDI's NBD clients connect anew (VDI.Reconnect).
	Reconnect bool `json:",omitempty" level:"2"`
	// Sess lets the VDI become smaller. It is the one session that has it open, in which what lies
	// beyond the new end was emptied: so it reads as zeros if the VDI grows again.
	Sess uint64 `json:",omitempty" level:"2"`
}

// RestoreVDI gives the disk RestoringName(Name), and the one snapshot that was taken of it, the
// name. If the disk is a clone of a snapshot of Name, it takes the place of the working VDI; Stale
// if that is not as it was.
type RestoreVDI struct {
	Name   string
	Tag    string
	Origin string    // of the snapshot (VDI.Origin)
	Taken  time.Time // when the snapshot was taken that it is a copy of
	// Number is the snapshot's number, if the disk has not got so far yet. 0: the next one.
	Number uint32 `json:",omitempty" level:"2"`
	// Encryption is the backup's. It may have a later key than the disk (restoredKey).
	Encryption *Encryption `json:",omitempty" level:"2"`

	// of the working VDI when it was compared with the snapshot
	Gen, SessGen uint64 `json:",omitempty"`

	// Staged is the identity of the VDI that the proposer filled: another one under that name is
	// refused. With it, the snapshot may continue any snapshot of the VDI that it replaces.
	Staged uint64 `json:",omitempty" level:"3"`
	// NextSess is Map.NextSess at the comparison. It guards a shared VDI, whose SessGen stays.
	NextSess uint64 `json:",omitempty" level:"3"`
	// SnapshotOnly adds the snapshot and leaves the working VDI as it is.
	SnapshotOnly bool `json:",omitempty" level:"3"`
	// Clone allows a new VDI that descends from a snapshot.
	Clone *RestoredClone `json:",omitempty" level:"3"`
}

// SetVDI changes settings and attributes of a disk, kept in its working VDI.
type SetVDI struct {
	Name string
	// Snap is the tag or number of a snapshot whose setting protected is meant.
	Snap     string            `json:",omitempty" level:"12"`
	Settings map[string]string `json:",omitempty"` // by key; "" takes a setting away

	Attributes []Attribute `json:",omitempty"`
	Create     bool        `json:",omitempty"` // refused if the disk has one of Attributes already
	Remove     [][]byte    `json:",omitempty"` // keys of attributes to delete

	// Restored says that the settings come from a backup. What a tenant could have set counts as
	// its own then, and sets no ceiling.
	Restored bool `json:",omitempty" level:"5"`
}

// Collected says that groups hold nothing of a deleted vid any more (R24).
type Collected struct {
	Vid    uint32
	Gen    uint64
	Groups []GroupID
	// Others are further VDIs of which these groups hold nothing. Those that do not wait for the
	// collector are skipped.
	Others []VidGen `json:",omitempty" level:"2"`
	// Index is that of the map by which the collector worked.
	Index uint64 `json:",omitempty" level:"3"`
	// Bases makes it a report about bases instead (bases.go).
	Bases *BaseChanges `json:",omitempty" level:"3"`
}

// OpenSess opens a VDI for writing (R14). It is refused while another live client holds the VDI,
// unless that is shared.
type OpenSess struct {
	Name   string
	Client string
	Holder Member
	Owner  string
	// Take has the client's heir session take the VDI over from whoever writes it.
	Take bool `json:",omitempty" level:"2"`
	// Portal says that the client is the holder of the VDI's export (portals.go).
	Portal bool `json:",omitempty" level:"4"`
	// Resumes is the generation that the client continues, of the VDI with this Identity. The
	// command is Stale unless that is still the newest, or VDI.MayReturn. It ends the session of
	// the newest generation.
	Resumes  uint64 `json:",omitempty" level:"6"`
	Identity uint64 `json:",omitempty" level:"6"`
	Guest    string `json:",omitempty" level:"6"` // see Session
	// Tentative promises that the client changes nothing before a ConfirmSess.
	Tentative bool `json:",omitempty" level:"7"`

	Ticket string `json:",omitempty" level:"8"` // see Session
}

// OpenRead opens a VDI, or a snapshot by its tag or number, for reading. If the VDI is deleted, it
// stays whole until the session ends.
type OpenRead struct {
	Name   string
	Snap   string
	Client string
	Holder Member
	Owner  string
	// Heir is for a client that may want to write the VDI later, which is being handed over. It is
	// refused for any other VDI.
	Heir  bool   `json:",omitempty"`
	Guest string `json:",omitempty" level:"6"` // see Session
	// Tentative says that the heir is a tool, and so not the target of a migration (G9).
	Tentative bool `json:",omitempty" level:"8"`
	// Pins asks for Session.Pins. It is ignored unless the client could also lock the VDI.
	Pins bool `json:",omitempty" level:"9"`
}

// CloseSess ends a session.
type CloseSess struct {
	ID uint64
	// Open is for clients of earlier releases that do not know the number: the ID of the command
	// that opened the session. If that command is not applied yet, it will be refused.
	Open string
	// Silent says that the client did not close it, but was not heard of. It may come back.
	Silent bool `json:",omitempty" level:"2"`
}

// Replayed is a client's word that it has sent again what groups had lost of a session's writes, as
// far as the map at Index shows losses (Session.Replayed).
type Replayed struct {
	Sess  uint64
	Index uint64
}

// Unlock ends every session of a VDI and raises its generation.
type Unlock struct{ Name string }

// HandoverVDI lets one more client open a VDI that has a writer, to take it over (Handover).
type HandoverVDI struct {
	Name string
	To   []string      // names and addresses of the client's host; none: any host
	For  time.Duration // how long the client may take to come

	ReadOnly bool `json:",omitempty" level:"7"` // see Handover
}

// EndHandover ends a handover before the VDI was taken over.
type EndHandover struct {
	Name string
	// Began, if not 0, is the handover that is meant (Handover.Began). It is not ended if an heir
	// has come.
	Began uint64
}

// Force makes groups go on with an older or smaller set, or with nothing if the last copies are
// lost with their disks (`cluster recover force`).
type Force struct {
	Groups []GroupTerm
	Leased []Member
	// Shards are groups that give up the encoded blocks which cannot be decoded (Group.GaveUp).
	Shards []GroupTerm `json:",omitempty" level:"3"`
	// Lacks are copies with which no group is to continue, because their nodes do not have them.
	Lacks []Lack `json:",omitempty" level:"5"`
}
