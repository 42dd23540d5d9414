// Package node puts one storage node together: its directories, its port, gossip, raft, its lease,
// the replication engine, and the guardian.
//
// # A node's life
//
//	          ┌───────┐ Format here, or an invitation, or a cluster met by gossip
//	Start ──▶ │ blank │────────────────────────────────┐
//	          └───────┘                                ▼
//	          ┌──────────┐ raft: a leader added it  ┌─────────┐    Start, in a directory
//	          │ learning │◀─────────────────────────│ joining │◀── that belongs to a cluster
//	          └──────────┘  asks any member (Join)  └─────────┘
//	               │ Register applied: the map knows this incarnation (R5)
//	               ▼
//	        ┌────────────┐  InService applied, lease granted  ┌─────────┐
//	        │ registered │───────────────────────────────────▶│ serving │
//	        └────────────┘                                    └─────────┘
//	               ▲  Ended: it was silent for too long. It takes a new incarnation   │
//	               └──────────────────────────────────────────────────────────────────┘
//
// One goroutine (live) walks through these states. A refusal that is final ends the node, with one
// clear line (Done, Err).
//
// # The directory
//
// The first directory holds, besides a store, what makes the node itself:
//
//	node.lock          held while a daemon runs on it: a second one is refused
//	epoch/node.json    identity: uuid, cluster, incarnations, disks (package nodedir)
//	epoch/keys.json    in a secure cluster: its key, and the secrets that nodes share (trust.go)
//	epoch/raft/        raft's log and snapshots
//	epoch/rescue.json  its part in an unfinished rescue (rescuefile.go)
//	epoch/applied.json the history that it knows to be committed (history.go)
//
// These files have checksums. The node scrubs and repairs them (metadata.go), and compares its
// cluster map with the other nodes' (compare.go). epoch/names.json is only a cache (hostnames.go).
//
// Its disks are those of node.json: named on the command line at the first start or added later
// (disks.go). What a disk is:
//
//	          add                  its share of the groups has come
//	(none) ────────▶ filling ─────────────────────────────────────▶ in use
//	                    │ remove                                       │ remove
//	                    └──────────────────▶ removing ◀────────────────┘
//	                                            │ no group is left on it
//	                                            ▼
//	                                   (none), remembered as gone
//
//	any ──▶ failed    it refused a call or gave no answer, or it is an older copy (quarantine.go)
//	any ──▶ missing   it was not there at the start (missing.go)
//
// When a failed or missing disk works again, it is filling, or removing if it was that before
// (takeback.go).
//
// A node that has lost its first directory is replaced, and keeps its other drives (replace.go).
//
// Every disk keeps the node's incarnations, in its store's value "incarnations" (incarnation.go).
// It also keeps a copy of the cluster map, in the value "map" (savedmap.go).
//
// # Goroutines
//
// Node.start has the complete list. The main ones are:
//
//	accept     frame connections             live      admission, registration, incarnations
//	mux        the port                      renew     asks for the lease
//	follow     hands the map to the engine   guardian  keeps the guardian informed (if there is one)
//	watch      one for each follower of the map (at most watchersMax for each user)
//	diskWatchers.run  wakes the followers of single disks that a new map concerns (diskwatch.go)
//	control    one for each request that has to wait (at most controlsMax for each user)
//	moveGroups moves groups between the node's disks (moves.go)
//	watchDrives sees disks fail and return; one examination for each that is away (quarantine.go)
//	rescuer.run takes the node through a rescue, and notices one that left it out (rescue.go)
//	saveMaps   saves the map on every disk when it has changed (savedmap.go)
//	scrubMetadata, compareMaps  check the node's files, and its map against the others'
//	balance    on the leader, carries out the plans of package balance
//	networks.run, Paths.Run  keep the peer addresses in the map; probe the paths (networks.go)
//	keepHostNames  resolves the nodes' host names, and saves their addresses (hostnames.go)
//	followTrust, keepTrust  end the connections of removed nodes; keep the keys current
//
// All end with Stop.
package node
