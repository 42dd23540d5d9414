// Package replica keeps placement groups: it is the primary of some, a secondary of others
// (PacificA). The rules that the code cites as R1, R2 and so on stand in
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
// # Background jobs
//
// Work that no client waits for is in packages of its own: cluster/collect, cluster/transfer and
// cluster/erasure. They get a [Runtime] from the engine, and a [Tenure] for each group that this
// node serves as its primary. [Tenure.Append] numbers their entries, and jobRules says what each
// job waits for. In the other direction the engine knows only Config.TransferFrame and [Coder].
//
// # Files
//
//	the engine     engine.go  inuse.go  due.go  table.go  sparse.go
//	a group        group.go  log.go  localcopy.go  removed.go
//	its roles      leading.go  member.go  stream.go  secondary.go  takeover.go  skipped.go
//	in-sync sets   insync.go  suspect.go  slow.go  slowdrive.go  mapcheck.go
//	connections    clients.go  peer.go  lanes.go  ask.go
//	requests       handle.go  write.go  flush.go  done.go  closing.go
//	               read.go  coldread.go  ownread.go  vacant.go  written.go  bases.go
//	fills          fill.go  wanted.go
//	what waits     park.go  waits.go  pause.go  pressure.go  busy.go
//	               loader.go  loading.go  backlog.go
//	space          writable.go  credit.go  room.go  transferroom.go  encoderoom.go  trash.go
//	               wants.go
//	resync         resyncer.go  turns.go  pace.go  resync.go  copyout.go  copyin.go
//	               copier.go  object.go  held.go  digest.go
//	drives         lost.go  older.go  rehome.go
//	older copies   ages.go  fromolder.go  setaside.go  outdated.go  offer.go
//	check, repair  check.go  mend.go  checktables.go  rot.go  repair.go  source.go  damage.go
//	               writeoff.go
//	encoded data   encodedread.go  smallread.go  decode.go  shardcalls.go  notices.go  holdernode.go
//	for jobs       runtime.go  tenure.go  append.go  coder.go
//
// # Goroutines
//
// The engine has a ticker, a proposer, a resync scheduler, one goroutine that repairs what scrubs
// found, one that compares tables, and that of the board (cluster/stall). There are readers of cold
// blocks (readersMax), resyncs (resyncsMax, of which copiersMax copy), one for each frame of copied
// blocks that arrives (copiersMax for each primary), and a dialer for each peer that cannot be
// reached. All end with Close, and so do those of the jobs and of the holder. Everything else runs
// in the goroutine that brought the frame or request.
//
// One goroutine offers outdated copies, up to offersMax at once. A primary has one for each offer
// that it examines, of which copiersMax read.
//
// A busy drive has one goroutine that writes its journal, while there is something to write. Each
// request that waits for tables has one, and so has each group with a backlog; up to preloadsMax
// for each drive load ahead. A read of encoded blocks has one, and more if it needs several shards.
//
// # Locks
//
// In this order: clientState.mu, group.mu, objectHere.mu, slowness.mu, then any one of the others:
// those of peer, peers, clients, due, inUse, a backlog, a loader, a connection, or a job. None is
// held while waiting for disk or network, except that staging a large entry may write its data.
// Requests are answered without any lock, through the Batch.
package replica
