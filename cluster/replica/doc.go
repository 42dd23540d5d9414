// Package replica keeps placement groups: it is the primary of some, a secondary of others
// (PacificA). The rules R1 to R30, which are named in the code, stand in
// docs/design/replication.md. It takes its orders from the agreed map and asks raft, through
// Config.Propose, to change in-sync sets.
//
// # A group
//
// What a node keeps of one group are five things, which end at different times:
//
//	group        as long as the process: the agreed state, the lock, the highest term known
//	├─ log       numbers, entries that are not committed, and what is committed
//	├─ localCopy what this node's disks hold of it: whole, a mixture, or lost
//	├─ leading   while this node is the primary: the members, and all that waits. One for each grant
//	└─ following while it is a secondary: whom the entries come from
//
// Code that waits without the lock keeps the leading that it began with, and asks afterwards
// whether it has ended.
//
// What a node is for one group, and what makes it something else:
//
//	          map: primary, newly granted                 every member equal, own entry committed
//	  ┌──────────────────────────────────▶ activating ─────────────────────────────────▶ serving
//	  │                                      │  ▲ member lost: shrink through raft,        │
//	idle ◀──────────┐                        │  └ begin again under the new term           │ map: same grant, new term:
//	  │             │ map: no part in it     │                                             │ goes on
//	  └────────▶ secondary ◀─────────────────┴─────────────────────────────────────────────┘
//	    map: in sync or target,      map or a message: another is primary under a later term
//	    or a primary's resync
//
// # One write
//
//	Submit, Frame   a request comes, from this process or from a connection
//	group.handle    may it be done? Then it gets a number
//	Stage, pump     our journal and the peers' queues have the entry
//	Batch.End       one write to each peer, then one to the journal
//	Finish, acked   we have it; a peer has it
//	advance         all have it: it is committed, and answered
//
// # Files
//
//	engine.go  inuse.go  due.go       wiring, the map in use, and the ticks
//	group.go  log.go  localcopy.go    a group, and what outlives its roles
//	leading.go  member.go  stream.go  a primary, its members, and the log on its way to them
//	secondary.go                      a secondary
//	takeover.go    a new primary                       insync.go     changes of sets
//	clients.go     requests of other processes         suspect.go    replicas that may have to leave
//	handle.go      what a request may do               park.go       requests that wait
//	waits.go       what they wait for                  pressure.go   drives that do not keep up
//	write.go  read.go  ownread.go  flush.go  vacant.go requests
//	peer.go        connections to replicas             credit.go     space
//	busy.go        journals on busy drives             loader.go     tables from the drive
//	loading.go  backlog.go                             what waits for tables: primary, secondary
//	lanes.go       which connection a group uses
//	resyncer.go    who is brought up to date, when     pace.go       how fast that goes
//	resync.go  copyout.go  copyin.go                   how, and both ends of a copy
//	copier.go  object.go                               how any object is copied
//	held.go  digest.go                                 which blocks need no copying
//	pause.go       writes to one object wait           ask.go        questions to replicas
//	lost.go        copies that went with a disk        rehome.go     from one disk of ours to another
//	closing.go     snapshots                           collect.go    freeing what is deleted
//	bases.go       deleted snapshots that stay
//	skipped.go                                         members that had no disk at the takeover
//	orphans.go                                         deleted VDIs that a force brought back
//	check.go  mend.go  checktables.go                  cluster check, and what it repairs
//	rot.go  repair.go  source.go                       what scrubs and reads find, and its repair
//	transfer.go  departure.go  arrival.go              a family gets another number of copies
//	done.go        changes of shared VDIs              slow.go       nodes that can't keep up
//	holder.go  shardcalls.go  notices.go               shards on this node, and messages about them
//	surveyor.go  survey.go                             which shards a group has, and when to look
//	rebuild.go  sweep.go  shardcheck.go                missing, needless and corrupt shards
//	mapcheck.go    a replica stores only what its own map accounts for
//	encoder.go  compact.go  encoderoom.go              when blocks are encoded
//	encode.go  candidates.go                           how a stripe is made and freed
//	encodedread.go  smallread.go  decode.go            requests that meet encoded blocks
//
// # Goroutines
//
// The engine has a ticker, a proposer, a resync scheduler, a collector, one that repairs what
// scrubs found, and one that compares tables. There are readers of cold blocks (readersMax),
// resyncs (resyncsMax, of which copiersMax copy), one for each frame of copied blocks that arrives
// (copiersMax for each primary), and a dialer for each peer that cannot be reached. All end with
// Close. Everything else runs in the goroutine that brought the frame or request.
//
// A busy drive has one goroutine that writes its journal, while there is something to write. Each
// request that waits for tables has one, and so has each group with a backlog; up to preloadsMax
// for each drive load ahead.
//
// Transfers have a scheduler, a proposer, workers (transfersMax) with a watcher each, one goroutine
// for each group that rests after a failure, and one for each step that arrives.
//
// Shards have a surveyor with its workers (surveysMax), rebuilders (rebuildersMax), a scrub, and a
// sender of notices. A holder has one goroutine for each order, and for each read from a drive.
//
// The encoder has a scheduler, and one goroutine for each group with work, of which attemptsMax
// encode at once. A read of encoded blocks has one, and more if it needs several shards.
//
// # Locks
//
// In this order: clientState.mu, group.mu, objectHere.mu, slowness.mu, then any one of the others:
// those of peer, peers, clients, due, inUse, a backlog, a loader, or a connection. None is held
// while waiting for disk or network, except that staging a large entry may write its data. Requests
// are answered without any lock, through the Batch.
package replica
