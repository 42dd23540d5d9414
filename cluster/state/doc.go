// Package state is what the cluster has agreed on: one value, [Map], and one function, [Map.Apply],
// that makes the next Map out of a Map and a [Command]. Raft carries the commands; every node
// applies the same ones in the same order and so holds the same Map.
//
// The package is pure. It reads no clock, draws no random number, does no I/O, starts no goroutine
// and never ranges over a Go map to decide something. What a decision needs of the outside world is
// in the command: the proposer's clock, and which members held a lease when the leader wrote the
// command (R6). A Map that was handed out is never changed; Apply shares what stayed the same, so a
// Map may be read without locks for as long as anybody likes.
//
// # Words
//
// A [Member] is one incarnation of a node: what runs from one registration to the next. A member is
//
//	current     its node has registered nothing newer
//	ended       over for good (lease ran out, process seen to exit): it never gets a lease again
//	superseded  its node has registered a newer incarnation
//	intact      current, not ended, node not removed: it has lost nothing
//	in service  intact, and named in the command's Leased
//
// A member that ended never comes back itself. Its node does, with what the member had on its disk.
// So for R10 a member "may return", ended or not, until its node is removed or registers a newer
// incarnation. That one begins outside a set in which others are in service (R6). In a lost set it
// stands for the former member, in Back.
//
// # A group's in-sync set
//
// One function changes a set when members come and go (settle.go); primaries propose everything
// else (SyncChange, insync.go).
//
//	                    SyncChange: add, remove, hand over (compare-and-set on the term)
//	                             ┌────┐
//	 Format, AddPool             │    ▼
//	──────────────────────▶    ┌────────┐  the primary ended, another member is in service:
//	 all targets, empty        │ ACTIVE │  a new primary, a new term; superseded members
//	                           │primary │─┐ leave (R6), ended ones too if min-copies others
//	                           └────────┘◀┘ stay (R10)
//	                             │    ▲
//	 the primary ended or is     │    │  a member is in service after all: nothing was lost,
//	 superseded, and no other    │    │  or Resume: the set goes on with members that returned (R7),
//	 member is in service        │    │  or Force: an administrator has it go on with less
//	                             ▼    │
//	                           ┌────────┐
//	                           │  LOST  │─┐ Register: Back notes the new incarnation of a member's
//	                           │LostAt≠0│ │ node (R6); the set still names the member itself
//	                           └────────┘◀┘
//
// In every state the set has at least one member; a primary is always a member; and the term rises
// with every change of the set or of the primary (R2), in one place, when an edit is sealed.
//
// In ACTIVE a set may name a member that has ended, because the others are fewer than min-copies. A
// write needs every named member, so nothing is written meanwhile, and the member is one more copy
// to go on from. It leaves when its node registers anew, when the primary replaces it by another,
// or when enough others have joined.
//
// While a set seeks a copy, a node that restarts replaces its former incarnation in the set. If no
// member had a lease when the node registered, a later Resume makes that replacement (level 11).
//
// A lost set resumes with the members that returned: all of them, or after a wait that the leader
// measures, as many as there are. One is enough. It need not wait if it surely has all that was
// acknowledged (resume.go).
//
// While the cluster is shut down on purpose, sets do not shrink and no primary is chosen. Nothing
// is written, so all members are in sync when they return.
//
// # What it does not do
//
// It does not decide that somebody is dead, that a wait is over, or who may have a lease: the
// leader does (package consensus). It moves no data and does not know how far a replica is:
// primaries do (package replica). It gives no word on what is stored.
package state
