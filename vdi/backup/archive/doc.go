// Package archive keeps backups of VDIs up to date, in a directory, a bucket (package bucket) or
// another cluster, and thins them out by a rule (package retain).
//
// One run:
//
//	find each VDI's backups ─▶ snapshot all VDIs at one moment ─▶ scrub ─▶ then for each VDI:
//	    finish what an earlier run began ─▶ write what changed ─▶ check it
//	    ─▶ delete the older snapshots of this archive ─▶ thin the archive out
//
// Wherever it ends, the archive is consistent, and the next run continues. An archive has one
// snapshot of each VDI in the cluster, from which its next backup starts: backup-ID-PLACE-TIME. If
// that one is gone, the next backup holds everything.
//
// # Identity
//
// Backups belong to a VDI, not to a name. The newest backup records the VDI's backup.Identity. A
// rollback changes that, but the VDI's snapshots keep the earlier ones, and they follow it through
// a rename and never pass to a namesake. So a VDI owns the backups whose identity it or one of its
// snapshots has. A restore in place needs no snapshot, so the VDI itself records the identity that
// it had before. When in doubt a run starts a new series, which deletes nothing.
//
// # A directory
//
// An encrypted directory has the layout of a bucket instead of this one (LayoutOf).
//
//	DIR/sheep-backup.json                        its ID; locked while something writes
//	DIR/.runs/                                   on a share, the lease of the run that writes
//	DIR/vm/2026-12-20T101821Z.backup             a stream of package backup
//	DIR/vm/.2026-12-20T101821Z.backup.checked    what its last verification found (verify.go)
//	DIR/vm.2/                                    another VDI that is called vm
//	DIR/db/.waiting                              the name of a VDI that has no backup yet
//	DIR/.expected/                               which backups there should be (expected.go)
//	DIR/.notes/                                  catalogs and holds
//
// Streams build on each other by the origins in their heads, and are ordered by the sequence
// numbers there. The names of files and folders are for people. A stream that the rule gives up is
// merged into those that continue it:
//
//	full ◀─ 10:00 ◀─ 11:00 ◀─ 12:00        10:00 and 11:00 go:   full ◀─ 12:00
//
// The merged stream takes the place of the old one (twins.go). What it holds of others is
// deleted afterwards, the newest first. So at each moment every stream has what it builds on.
package archive
