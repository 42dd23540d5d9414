package wire

import (
	"fmt"
)

// Kind is what a frame asks or answers. Codes are append-only.
type Kind uint8

// An answer has the kind of what it answers, with KindAnswer set.
const KindAnswer Kind = 0x80

const (
	// A client's requests to a primary (Group, Term; From: the client's connection epoch).
	KindHello   Kind = 1 // first on a client's connection: ClientHello; ends its older ones (R15)
	KindRead    Kind = 2 // IO → data
	KindWrite   Kind = 3 // IO, data → Number
	KindZero    Kind = 4 // IO → Number
	KindTrim    Kind = 5 // IO → Number
	KindFlush   Kind = 6 // IO (Vid, SessGen) → nothing
	KindExtents Kind = 7 // IO → list of Extent
	KindRelay   Kind = 8 // R18: any of the above, wrapped: Relay, data → the same answer
	// Which of a range of objects hold nothing, of those whose primary the node is: IO → Vacant.
	KindVacant Kind = 9

	// A primary to a replica (Group, Term; From, To: incarnations).
	KindAppend   Kind = 20 // Append, data; answered by KindAcks
	KindAcks     Kind = 21 // list of Ack; a replica to a primary, unasked
	KindCommits  Kind = 22 // list of Commit: how far groups are committed
	KindSync     Kind = 23 // make all you have of the group durable → its last lsn
	KindActivate Kind = 24 // a new primary makes its term known → Position
	KindPing     Kind = 25 // → nothing
	KindMapCheck Kind = 26 // MapCheck → nothing
	KindPreload  Kind = 27 // Block: a change of its layer will follow; no answer

	// Resync, a primary to a replica (Group, Term; From, To).
	// Where do you stand? → Position with term starts. With Flags 1 the resync begins: the replica
	// is marked as a mixture, and the stream begins after the Number in the meta.
	// Without Flags, a meta of one byte 1 says that a write failed for lack of room on its drive.
	KindSyncStart Kind = 30
	KindUnitList  Kind = 31 // UnitList → list of UnitVersion; Flags 1: more follows
	KindUnitGet   Kind = 32 // UnitPart → objstore unit; Flags 1: more follows
	KindCopyData  Kind = 33 // CopyData, data
	KindCopyEnd   Kind = 34 // objstore unit: install
	KindCopyDrop  Kind = 35 // key: delete the object
	KindSyncEnd   Kind = 36 // SyncEnd: make all durable, clear the mark
	KindVerify    Kind = 37 // as KindUnitGet → number of bad blocks (4 bytes), objstore unit; reads them
	KindOnce      Kind = 38 // list of OnceDone: all such changes that the primary knows → nothing
	KindDigests   Kind = 39 // Block → 8 bytes for each block of its layer

	// Repair.
	KindFetch  Kind = 40 // a primary to a replica, for a good copy: Block → data
	KindRotten Kind = 41 // a replica to the primary, to get back what it has lost: Damage → nothing

	// Repair from older copies (R34).
	KindAges  Kind = 42 // Block → 8 bytes for its layer and for each block; nothing: there is none
	KindFlaws Kind = 43 // a primary to a replica → nothing; Flags 1: its copy has known damage
	KindOffer Kind = 44 // any node to the primary: Offer → nothing, once the copy may be deleted

	// The primary of a family's old group to that of its new one (Group, Term).
	KindTransfer Kind = 45 // Transfer, data → nothing

	// Shards. A primary to a holder (Group, Term; From, To), but for two.
	KindShardRead   Kind = 50 // any node to a holder, without a term: ShardRead → data
	KindShardPut    Kind = 51 // ShardOrder, data → nothing, once the shard is durable
	KindShardList   Kind = 52 // ShardOrder → list of Shard, or ShardSummary
	KindShardDelete Kind = 53 // ShardOrder → nothing
	KindShardVerify Kind = 54 // ShardOrder → nothing, if the drive has a shard with that hash
	KindShardNotice Kind = 55 // any node to the primary: ShardNotice → nothing

	// Control: any node to any node, sheep-nbd to any node. (L): with Header.Level.
	KindPropose Kind = 60 // JSON state.Command → JSON state.Result; passed on to the leader (L)
	KindRenew   Kind = 61 // lease: Renew → Grant
	KindWatch   Kind = 62 // index, cluster → KindMap, KindCommand from there on, as they come (L)
	KindMap     Kind = 63 // JSON state.Map; Flags 1: a part of one, more follows (maps.go)
	KindCommand Kind = 64 // index, JSON state.Command
	KindExited  Kind = 65 // a guardian: Member that exited
	KindClosed  Kind = 66 // a primary to the leader: Closed report of a snapshot (R22)
	KindKeep    Kind = 67 // a client program keeps its sessions alive: client id (L)
	KindJoin    Kind = 68 // a node asks to be admitted to raft: JSON
	KindWho     Kind = 69 // who are you: → JSON identity; with FlagNames → JSON Names

	// A node to a node, at any level of the cluster.
	KindRescue Kind = 75 // a step of a rescue: JSON → JSON (cluster/node/rescuesurvey.go)

	// The leader to a node.
	KindDrives Kind = 77 // nothing, or JSON stall.Query → JSON balance.Report of the node's drives

	// A node to a watcher that sees only a part of the map, in place of KindCommand.
	KindView Kind = 80 // what state.EncodeChange writes

	// A filler to a node. The node holds it until it has something to report.
	KindWanted Kind = 82 // client id → list of Wanted

	// Between nodes, at any level of the cluster.
	KindReport Kind = 74 // JSON: map indexes → JSON: their digests, and the state of raft
)

var kindNames = map[Kind]string{
	KindHello: "hello", KindRead: "read", KindWrite: "write", KindZero: "zero", KindTrim: "trim",
	KindFlush: "flush", KindExtents: "extents", KindVacant: "vacant", KindRelay: "relay",

	KindAppend: "append", KindAcks: "acks", KindCommits: "commits", KindSync: "sync",
	KindActivate: "activate", KindPing: "ping", KindMapCheck: "map-check", KindPreload: "preload",

	KindSyncStart: "sync-start", KindUnitList: "unit-list", KindUnitGet: "unit-get",
	KindCopyData: "copy-data", KindCopyEnd: "copy-end", KindCopyDrop: "copy-drop",
	KindSyncEnd: "sync-end", KindVerify: "verify", KindOnce: "once", KindDigests: "digests",

	KindFetch: "fetch", KindRotten: "rotten", KindTransfer: "transfer",
	KindAges: "ages", KindFlaws: "flaws", KindOffer: "offer",

	KindShardRead: "shard-read", KindShardPut: "shard-put", KindShardList: "shard-list",
	KindShardDelete: "shard-delete", KindShardVerify: "shard-verify", KindShardNotice: "shard-notice",

	KindPropose: "propose", KindRenew: "renew", KindWatch: "watch", KindMap: "map",
	KindCommand: "command", KindExited: "exited", KindClosed: "closed", KindKeep: "keep",
	KindJoin: "join", KindWho: "who", KindView: "view", KindRescue: "rescue", KindReport: "report",
	KindDrives: "drives", KindWanted: "wanted",
}

func (k Kind) String() string {
	name, ok := kindNames[k&^KindAnswer]
	if !ok {
		return fmt.Sprintf("kind %d", uint8(k))
	}
	if k&KindAnswer != 0 {
		return name + " answer"
	}
	return name
}

// Status is the outcome in an answer.
type Status uint16

const (
	StatusOK         Status = 0
	StatusNotPrimary Status = 1  // the map at index Moved, in the answer's meta, says who is
	StatusOldTerm    Status = 2  // a newer term is known: Header.Term
	StatusWrongInc   Status = 3  // From or To names an incarnation that is not current (R5)
	StatusBehind     Status = 4  // its map is older than the request needs; try again soon
	StatusFenced     Status = 5  // the session's generation is over (R14): do not try again
	StatusNoSpace    Status = 6  // ENOSPC
	StatusReadOnly   Status = 7  // the vid is frozen or deleted at map index Moved
	StatusBad        Status = 8  // EIO: no good copy of a block
	StatusInvalid    Status = 9  // the request makes no sense; Meta is a sentence
	StatusGap        Status = 10 // a replica lacks entries before this one
	StatusBusy       Status = 11 // too much waits here already; try again
	StatusFailed     Status = 12 // EIO of a disk or an internal fault; Meta is a sentence
	StatusOldConn    Status = 13 // a newer connection of this client is known (R15)
	StatusGone       Status = 14 // missing: the thing named is not here
	StatusElsewhere  Status = 15 // not done: another group is the home at map index Moved (R25)
	StatusDenied     Status = 16 // the sender lacks the right; Meta is a sentence
)

var statusNames = [...]string{"ok", "not primary", "old term", "wrong incarnation", "behind", "fenced", "no space", "read-only", "bad block",
	"invalid", "gap", "busy", "failed", "superseded connection", "gone", "elsewhere", "denied"}

func (s Status) String() string {
	if int(s) < len(statusNames) {
		return statusNames[s]
	}
	return fmt.Sprintf("status %d", uint16(s))
}
