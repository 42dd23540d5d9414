// Package importer copies disks out of a cluster that speaks the original Sheepdog's protocol.
//
// A disk grows under the name NAME.import-unfinished, and gets its own name when it is whole. Each
// snapshot is filled on top of its parent, as package staging does it for backups. So snapshots and
// clones share their blocks here as they did there.
//
//	for each snapshot:  clone the parent ─▶ copy ─▶ verify ─▶ freeze ─▶ add it to the disk
//	the working state:  copy ─▶ verify ─▶ rename the disk
//
// An import keeps no notes. The next run knows a finished snapshot by its origin (state.VDI). It
// compares an unfinished state with the source, and writes the blocks that differ.
//
// The source is only read, and a disk that has its name here is never written.
package importer
