// Package replica keeps placement groups: it is the primary of some, a secondary of others
// (PacificA). docs/design/rules.md lists the rules that the code cites, and docs/design/glossary.md
// explains its words. It takes its orders from the agreed map and asks raft, through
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
// No goroutine belongs to a write. Whichever goroutine brings a request or a message takes the
// group's lock, moves the write one stage on, and leaves the I/O in a wire.Batch. It ends the batch
// when it has no more input, without the lock. So all that arrived together shares one write to
// each connection and one to the journal. wire.Batch.End does that I/O, and
// calls back. A leading embeds its group, so l.journal in the code is group.journal below.
//
// First the primary decides whether the write may have a number. Until then it can be refused, or
// parked: put on a list, from which it comes to leading.handle again.
//
//	Engine.Submit       takes a request of this process, and
//	Engine.Frame        one from a connection
//	Engine.hasTurn      lets a tenant wait while it has too many requests under way (T9)
//	leading.handle      has all further checks. The main ones are:
//	  leading.judge     Are we the primary, with a lease and enough copies? Is the session valid?
//	  leading.holdBack  Does some replica's drive ask writers to wait (store rule 22)?
//	leading.write       makes an entry of whole blocks
//
// Then the entry gets its number, in one hold of the lock:
//
//	leading.tryNumber   stages it with objstore's Group.Stage: our store takes it, but has yet
//	                    to write the journal. Then it calls:
//	  group.stir        to have the ticker watch the group for timeouts until it is idle again
//	  leading.steer     to choose each member's lane, for small or for bulk data (R30)
//	  doneChanges.note  to recognize the write of a shared VDI if its client sends it again
//	  repairs.note      to tell the repairs under way that these blocks have changed
//	  leading.pump      to queue for a member all entries that it has not been sent (KindAppend)
//	  group.journal     to have the journal written at the end of the batch, by Store.Commit;
//	                    a busy drive's journalWriter does that instead
//
// In a pool with a code, [Coder].Note also tells the encoder that the object is not at rest. The
// entry now waits in the log's tail, while all replicas write their journals at the same time:
//
//	Engine.fromPrimary  on a secondary: gets the frame from Engine.Frame
//	group.append        on a secondary: checks the term and the number, and stages the entry (R1)
//	group.finish        on each replica: is called back when the journal's file has it (R4)
//	group.ack           on a secondary: tells the primary so (KindAcks)
//	group.acked         on the primary: gets that from peer.Frame, and records it
//	leading.advance     commits what the primary and all in-sync members have
//	leading.answer      answers the client; with FUA, only after a flush
//
// The batch delivers the answer to the request's field To. That is connRequest.Answered for a
// client on a connection, and package client itself for one in this process.
//
// # Its flush
//
// A committed entry may be in page caches only. A flush has no entry of its own. It comes through
// leading.handle too, and waits for a round, in which every in-sync replica syncs its journal:
//
//	leading.flush       waits for the next round, unless all that is committed is durable already
//	flushState.begin    starts a round, with the sync of our own journal
//	flushRound.ask      sends KindSync to a member
//	group.sync          on that member: leaves the sync in the batch
//	disk.Sync           on each replica: calls objstore's Store.SyncGroups, which syncs the drive
//	syncedFor.Synced    on the member: then answers the primary
//	syncedHere.Synced   on the primary: then records its own sync
//	flushState.finish   answers the flushes when all have synced, and starts the next round
//
// # If a member holds it up
//
// The write waits until the member answers, or raft has taken it out of the set (R10).
// docs/design/load.md has the evidence that this takes.
//
//	leading.watch       finds a member that is silent, or that neglects the group (judge.go)
//	Engine.lookForSlow  asks load.Judge which nodes are slow; that only marks them
//	leading.wanted      reads both verdicts at the group's next tick, and works out the new set
//	proposer.round      brings that set to raft, and lets the write commit without the member
//
// # Background jobs
//
// Work that no client waits for is in packages of its own: cluster/collect, cluster/transfer and
// cluster/erasure. They get a [Runtime] from the engine, and a [Tenure] for each group that this
// node serves as its primary. [Tenure.Append] numbers their entries, and jobRules says what each
// job waits for. In the other direction the engine knows only Config.TransferFrame and [Coder].
//
// Checks, scrubs and repairs are in this package, because they share the protocol for reading other
// copies with resyncs. They too know the primary only by its Tenure (worker.go):
//
//	check    compares the replicas, for a person or for the scrub
//	healer   repairs bad blocks and lost objects; leading.repair calls it for a request
//	settler  compares disputing copies, and writes their blocks again (R40)
//
// # Files
//
//	the engine     engine.go  inuse.go  due.go  table.go  sparse.go
//	a group        group.go  log.go  localcopy.go  removed.go  invariants.go
//	its roles      leading.go  member.go  stream.go  secondary.go  takeover.go  skipped.go
//	               and the packages internal/takeover and internal/numbering
//	in-sync sets   insync.go  suspect.go  mapcheck.go
//	slow members   judge.go  slow.go  signs.go  roundtrips.go  slowdrive.go
//	connections    clients.go  peer.go  lanes.go  ask.go
//	requests       handle.go  write.go  flush.go  flushpoll.go  done.go  closing.go
//	               read.go  coldread.go  ownread.go  vacant.go  written.go  bases.go
//	fills          fill.go  wanted.go
//	what waits     park.go  waits.go  pause.go  pressure.go  busy.go
//	               loader.go  readers.go  loading.go  backlog.go  fairness.go  departed.go
//	space          writable.go  credit.go  room.go  transferroom.go  encoderoom.go  trash.go
//	               wants.go
//	resync         resyncer.go  turns.go  pace.go  resync.go  copyout.go  copyin.go
//	               resynclog.go  object.go  digest.go  and the package internal/copier
//	drives         lost.go  incomplete.go  older.go  rehome.go
//	older copies   ages.go  fromolder.go  fromkept.go  setaside.go  outdated.go  offer.go
//	               oldcopies.go
//	               findshards.go
//	disputes       flushed.go  dispute.go  settle.go  rival.go  lostblocks.go  unchecked.go
//	check, repair  check.go  mend.go  checktables.go  rot.go  repair.go  source.go  damage.go
//	               writeoff.go  badblock.go  badreads.go  and the package internal/badblock
//	encoded data   encodedread.go  smallread.go  decode.go  shardcalls.go  notices.go  holdernode.go
//	for jobs       runtime.go  tenure.go  append.go  coder.go  worker.go
//
// # Goroutines
//
// The engine has a ticker, a proposer, a resync scheduler, one goroutine that repairs what scrubs
// found, one that compares tables, and that of the board (cluster/stall). There are readers of cold
// blocks and repairs of bad ones (readersMax of either work on a drive), resyncs (resyncsMax, of
// which copiersMax copy), one for each frame of copied blocks that arrives (copiersMax for each
// primary), and a dialer for each peer that cannot be reached. All end with Close, and so do those
// of the jobs and of the holder. Everything else runs in the goroutine that brought the frame or
// request.
//
// One goroutine offers outdated copies, up to offersMax at once. A primary has one for each offer
// that it examines, of which copiersMax read. A primary has one for each disputed group.
//
// A busy drive has one goroutine that writes its journal, while there is something to write. Each
// request that waits for tables has one, and so has each group with a backlog; up to preloadsMax
// for each drive load ahead. A read of encoded blocks has one, and more if it needs several shards.
//
// # Locks
//
// In this order: clientState.mu, group.mu, objectHere.mu, then any one of the others:
// those of peer, peers, clients, due, inUse, a backlog, a loader, a connection, or a job. None is
// held while waiting for disk or network, except that staging a large entry may write its data.
// Requests are answered without any lock, through the Batch.
package replica
