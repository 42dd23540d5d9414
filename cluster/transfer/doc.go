// Package transfer moves a family, which is a VDI with its snapshots and clones, from one pool to
// another while clients use it. That is how `sheep vdi alter-copy` changes the number of copies,
// the erasure code or the class of drives. The rule is R25 of docs/design/replication.md.
//
// Both pools have the same number of placement groups, and each old group hands its share of the
// family to the new group of the same index:
//
//	primary of the old group (departure.go)       primary of the new group (arrival.go)
//
//	begin an attempt ───────────────────────────▶ deletes what earlier attempts left
//	send all blocks, then those that changed ───▶ numbers them as ordinary entries
//	park the family's requests, send the rest ──▶ flushes
//	propose the switch to raft
//	delete the old copy, and report that
//
// All progress is in the cluster map. An attempt that fails leaves the family where it was, and the
// next attempt, by any primary, starts again.
//
// # Goroutines and locks
//
// There is a scheduler, a proposer, up to workersMax workers with a watcher each, one goroutine for
// each group that backs off after a failure, and one for each message that arrives. All end with
// the replication engine.
//
// Service.mu and departure.mu are taken after a group's lock, and nothing is locked under them.
package transfer
