// Package erasure turns replicated data into erasure-coded data, and keeps that intact, in the
// placement groups of which this node is the primary. docs/design/erasure.md has the design, and
// the invariants that the code cites.
//
// Guests always write to replicas. Later this package compresses the blocks that have come to rest,
// and cuts them into a stripe of K data and M parity shards, one for each of the group's holders
// (cluster/holder). Then it numbers entries that point the blocks into the stripe. A stripe never
// changes. Reads of encoded blocks do not pass through here: cluster/replica decodes them.
//
// There are three activities:
//
//	the encoder    makes stripes, repacks those that are partly dead, and frees dead ones
//	               encoder.go  compact.go  encode.go  candidates.go  waste.go  full.go
//	the surveyor   compares a group's stripe records with what its holders have, and then
//	               rebuilds missing shards, deletes needless ones, and replaces holders
//	               surveyor.go  census.go  objects.go  survey.go  sweep.go
//	               rounds.go  rebuild.go  salvage.go  evacuate.go
//	the scrub      has holders verify their shards, also for `sheep cluster check`
//	               scrub.go
//
// None of them stores anything. A new primary finds all work again. After a failure they rest as
// cluster/stall says (tasks.go).
//
// # Goroutines
//
// The encoder has a scheduler, and one goroutine for each group with work, of which attemptsMax
// encode at once. The surveyor has a scheduler too, one goroutine for each group that is due, and
// its rebuilders (rebuildersMax). The scrub has one. All end with the replication engine.
//
// # Locks
//
// In this order: a group's turn for shards, its turn for encoding, the group's lock in
// cluster/replica, group.mu. Replication calls the methods of replica.Coder under its lock, so no
// method of a Tenure is called while group.mu is held.
package erasure
