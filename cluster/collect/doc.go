// Package collect is the garbage collector. It frees the data of deleted VDIs, in the placement
// groups of which this node is the primary. It never frees what a living VDI can read
// (invariant 10). The rules that the code cites are in docs/design/replication.md.
//
// The cluster map says what is deleted. The collector works in rounds, each on all of that:
//
//	flush the groups ──▶ delete or merge layers ──▶ report the VDIs of which nothing is left
//
// A deletion is an ordinary entry of the group's log, so replication brings it to all replicas. It
// is numbered only behind durable overwrites (R23), and only if the maps of all in-sync replicas
// allow it (R28). A VDI is reported once its deletions are durable, and raft forgets it when all
// groups have reported (R24).
//
// The collector stores nothing. After a crash or a takeover, the work that remains is whatever
// still has a table.
//
// Between rounds it has four smaller tasks:
//
//	bases.go     keeps a large deleted snapshot as a hidden base, when that is cheaper (R32)
//	orphans.go   frees layers that a forced recovery has brought back
//	trash.go     purges the trash early when a drive of this node is short of space, if gain.go
//	             shows that this helps
//	history.go   then does the same with minutely snapshots (W4)
//
// It is one goroutine, which ends with the replication engine, and it has no lock of its own.
package collect
