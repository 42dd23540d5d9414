// Package client reads and writes virtual disks in the cluster for one process: a node's gateway,
// or a program such as sheep-nbd. Both are the same code. They differ in where the agreed map comes
// from (the node's own, or a Watcher's), and a gateway's requests to its own node take no socket.
//
// # The way of a request
//
// A Disk takes an Op, which its caller embeds or pools. An Op is cut into pieces, one per 4 MiB
// object. Each piece is carried by a call to the primary of its placement group, as the newest map
// has it. A primary may refuse a call for now, or not answer: then the call goes again, for as long
// as it takes, and a VM sees a pause. An Op fails only where waiting can't help: no space,
// read-only, a bad block, a session that others ended.
//
//	Disk ─▶ Op ─▶ piece ─▶ call ─▶ peer ─▶ primary
//
// # One write
//
// The caller's goroutine takes a write as far as the connection. Where the write has to wait, it is
// put on a list, and whichever goroutine ends that wait continues with it.
//
//	Disk.Submit         takes the Op, for example from an NBD device of package vdi
//	session.start       checks it, and lets it wait for the VDI's limits
//	Op.issue            cuts it into pieces, each with the checksums of its blocks
//	session.submit      lets a piece wait while too much is unflushed, or for an earlier change of
//	                    the same blocks (R15)
//	Client.dispatch     finds the group's primary in the newest map; every retry begins here
//	Client.enter        lets a large piece wait for room in its window (R37)
//	Client.sendTo       calls the primary if it is in this process; otherwise
//	peer.send           queues it on a lane, which is written when the caller ends its wire.Batch
//
// The comment of package replica follows it from there. The goroutine that gets the answer does the
// rest:
//
//	peer.Frame          finds the call for an answer that came over a connection
//	call.Answered       parks the call for another try, fails it, or calls
//	piece.acknowledged  which lets the changes go that waited behind it, after
//	session.remember    has retained its data (R17), and marked its group as dirty
//	Op.finish           calls Op.Done when the last piece is settled
//
// # Its flush
//
// A flush is an Op too, and leaves the way of a write in session.start. Each call has a job, which
// gets its answer: for a write that is the piece, and here it is a groupFlush.
//
//	session.flush       joins the next round, or is done at once if there is nothing to flush
//	session.begin       starts a round: one call for each dirty group, through Client.dispatch
//	session.poll        covers what other clients wrote, in a session's first flush or for a
//	                    shared VDI, with one call for many groups of a primary
//	groupFlush.settled  frees the retained data that its group has made durable
//	session.roundDown   completes the flushes with the last answer, and starts the next round
//
// # Files
//
//	requests    op.go        Op: admission, cutting, completion
//	            piece.go     the part of an Op that concerns one object
//	            overlap.go   one unanswered change per block (R15)
//	            merge.go     adjacent writes that have waited, as one request
//	            look.go      which objects of a large range there are
//	            limit.go     requests wait for their disk's limits
//	            changeid.go  changes of shared VDIs are done once
//	encryption  keys.go      an encrypted VDI opens only with its key
//	            crypt.go     its Ops become Ops on whole blocks of ciphertext
//	            claims.go    changes wait while a block is merged
//	calls       call.go      a call, and what calls are for
//	            dispatch.go  where a call goes
//	            ownread.go   reads from a nearby secondary (R26)
//	            place.go     which nodes are near
//	            secondary.go such reads over a connection, and their fallback
//	            window.go    large calls wait while their path is full (R37)
//	            transfer.go  objects change their groups (R25)
//	            answer.go    what an answer means
//	            park.go      calls that wait
//	            waits.go     logging what they wait for
//	            peer.go      the connection to a node's primaries
//	            lanes.go     which of several connections a call takes (R30)
//	            doubt.go     when one node falls silent, all are pinged
//	            relay.go     the way through another node (R18)
//	sessions    open.go      Disk, and how it is opened
//	            grant.go     how the cluster grants a session (R14)
//	            renew.go     a session that lapsed; readers.go: those of readers
//	            heir.go      a VDI is taken over from another client
//	            confirm.go   the first change of a tentative session (G9)
//	            fill.go      the session that writes a fill
//	            barrier.go   all primaries learn of a portal's session (NV2)
//	            close.go     how sessions end
//	            reconnect.go disks that are to be opened anew
//	            groups.go    what a session knows of each group that it writes to
//	            books.go     the sessions that this client holds and asks for
//	            deleted.go   what it forgets when a VDI is deleted
//	durability  flush.go     flushes, by group; lockstep.go: those that can be foreseen
//	            flushpoll.go one request flushes all groups of a primary
//	            retain.go    what is acknowledged and not flushed (R17)
//	            budget.go    how much of that each VDI may have
//	            resend.go    what a group lost is sent again (R17)
//	            losses.go    what can't be sent again
//	            removed.go   writes to a pool that was removed (R31)
//	            snapshot.go  a snapshot waits for what is sent again (R22)
//	the map     watch.go     the map for programs; propose.go: proposing for them
//	            hostnames.go the addresses of nodes that are known by names
//	            lookup.go    finding a VDI by its name
//	            rescue.go    whether a client may continue after a rescue
//
// client.go has the Client and its tender, the goroutine for all that waits for time or for a map.
// session.go has what all requests to a VDI share. The rest are config.go, logger.go, sizes.go and
// stats.go.
//
// # What it promises
//
//   - A change is done when its Op is: it is on every in-sync replica (invariant 1). A FLUSH that
//     succeeds covers every change that was done before it began, on any Disk of the same VDI in
//     this process. A session's first one also covers what earlier sessions left (invariant 2).
//   - No late copy of a change lands on top of a later one (invariant 7). At most one change of a
//     block is unanswered (R15). A connection to a primary is greeted before anything is sent
//     again. Terms and generations fence what is elsewhere.
//   - Changes that are acknowledged and not flushed are kept, bounded by Config.RetainBytesMax.
//     When all nodes of a group lost power they are sent again, in order, before anything else goes
//     there. What can't be sent again fails the reads of those blocks, and the next FLUSH.
//   - Several clients may write a shared VDI. A FLUSH by any of them covers all. A change that is
//     sent again is done once. Where that can't be known, because all nodes of its group ended, or
//     the session did, it fails with EIO. What a power cut took of it is not sent again, since
//     others may have written there since: it counts as lost, and the next FLUSH of every client
//     fails.
//   - A session that others ended stays ended: its requests fail with EIO. One that merely lapsed
//     is opened again, if nobody had the VDI meanwhile.
//
// # Cost
//
// A request that meets no trouble costs no allocation, no goroutine, no timer and no hand-off. The
// goroutine that brought it sends it, with all that came with it in one wire.Batch. The goroutine
// that got the last answer completes it. The map is read without a lock. A change takes its
// session's lock twice, a request to another node that peer's lock twice.
//
// # Goroutines
//
//	tend       1     New … Close: everything that waits for a map or for time
//	connect    1     for each node that is being dialed; at most dialTimeout
//	renew      1     for each session that lapsed, until it is opened again or dead
//	takeNow    1     for each Disk of an heir, until it writes or is refused
//	confirm    1     for each tentative session whose first change waits
//	tell       1     for each session whose snapshot waits for what is sent again
//	endSession 1     for each session that nobody here holds, until the cluster has ended it
//	reader, writer   of each connection (package wire)
//	Watcher: follow, keep, and one that ends keep's requests
//
// # Locks, in this order
//
// books.mu, session.mu, peer.mu, then Client.live or a connection's. parked.mu and windows.mu are
// taken alone, and heir.mu before Client.live. No lock is held when an Op's Done is called, when
// something is submitted to a primary, or during I/O.
//
// # What it does not do
//
// It caches nothing: two clients that read the same snapshot ask twice. It knows no names of
// exports and no NBD (package vdi does). It does not bound how many Ops are under way: whoever
// submits them does.
package client
