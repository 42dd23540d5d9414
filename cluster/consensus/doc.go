// Package consensus keeps the agreed map (package state) the same on every node: raft, with the map
// as its state machine.
//
// One [Consensus] runs in every node. It votes if the raft configuration says so; it always
// applies, and publishes the map after each command through an atomic pointer that the data path
// reads without a lock.
//
//	Propose ──▶ does this node lead?
//	               │ yes ─▶ Prepare ─▶ raft.Apply ─▶ fsm.Apply on every node
//	               │ no  ─▶ KindPropose to the leader, with the same ID until the outcome is known
//
// Config.Prepare fills in what the leader knows of leases (R6). It is called under the lock that
// covers raft.Apply, so the log has the order in which the leader knew things.
//
// An entry of raft's log is the leader's term and a command:
//
//	0      8
//	┌──────┬───────────────┐
//	│ term │ JSON command  │
//	└──────┴───────────────┘
//
// All nodes skip a command whose term is not that of its log entry. The leader wrote it by what it
// knew in an earlier leadership, and it waited in a queue until the same node led again.
//
// Outcomes: if the leadership is lost, or time runs out, the outcome of a command is unknown. Then
// Propose asks again with the same ID. The state machine remembers the newest outcomes, and answers
// a repeated command with the first one.
//
// Leadership: when raft elects this node, it first applies everything before its election. Then it
// calls Config.Begin, takes proposals, and runs Config.Lead until the leadership ends.
//
// Disks: every call of raft's log store is timed. While one hangs, this node's raft connections are
// cut (watchdog.go), so that the others elect a leader whose disk works. Raft itself would go on
// sending heartbeats. A store that has failed once is not used again, and Config.Fatal is called.
// If all disks are slow, the leader stays (trial.go), and elections get more time (pace.go).
// All of raft's timeouts grow while the node is short of processors (timeouts.go).
//
// Elections: of two candidates that begin at about the same time, one yields (rivals.go).
//
// Terms: the saved term never goes back, and a crash leaves no vote that was not given (terms.go).
//
// Damage: the log and the snapshots have checksums (package medium), and are verified at each
// start and by [Consensus.Scrub]. A node that cannot use its log fetches it from the others, and
// does not vote meanwhile (fetch.go). [Consensus.Compare] checks the map against other nodes' maps.
//
// Forks: a node follows and elects only nodes whose log contains what it knows to be committed
// (lineage.go). So a majority that was restored from old images cannot overwrite it.
//
// Raft connections (stream.go) begin with the cluster's identity and the identity of the node
// meant. A node refuses connections that are meant for another. Raft itself would believe whoever
// answers at an address, and could count one voter twice.
//
// Goroutines, besides raft's own: accept (one, stream.go), one short-lived per raft connection for
// its hello, leadership (one), lead (at most one), watchdog (one), observe (one), nudges (one per
// peer, short-lived, nudge.go), trials (the same), fetch (at most one). All end with Close.
//
// What it does not do: decide who is alive or leased (packages lease and lead), or who should vote
// (package lead).
package consensus
