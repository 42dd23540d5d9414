// Package offline reads VDIs from the directories of stopped nodes, without a cluster. It never
// writes to these directories, and it reads the formats of every release.
//
//	view, err := offline.Open(ctx, []offline.Dir{{Path: "/mnt/node1"}, {Path: "/mnt/node2"}}, nil)
//	defer view.Close()
//	image, err := view.Open(ctx, "vm", "monday", offline.Options{})
//	_, err = image.ReadAt(p, 0)
//
// # Where the data comes from
//
// Each drive is opened with objstore.OpenReadOnly. That replays the journal with the daemon's own
// code, because a killed node has flushed writes that are only there. It makes no checkpoint, so
// there is nothing to write, and a journal of a gigabyte does not have to fit into memory.
//
// Objects know neither the names, the sizes nor the parents of their VDIs. These come from the
// cluster map (maps.go): the raft log that ends last, or the copy that nodes save on each drive, if
// that is newer or no log is left.
//
// # Missing data is an error
//
// In a thin VDI, an object that is absent reads as zeros. So a reader that takes the wrong copy, or
// none, returns plausible zeros and no error. Most of this package exists to prevent that. It rates
// each copy of a placement group (copies.go):
//
//	current   The map names its node as in sync, under an incarnation that the drive knows. It has
//	          every flushed write. An old image of a drive does not know the incarnation.
//	complete  It is out of date, but its node's own map shows that it was in sync after the snapshot
//	          that is being read was taken. It has all of that snapshot.
//	stale     It is consistent, but may lack writes. It is read only with Options.Stale.
//	partial   It was being resynced, or its journal is damaged. It is read only with Options.Stale,
//	          and an object that it lacks is missing, not empty.
//
// A group of which no drive has a trace is empty only if all drives of an in-sync node are there.
//
// Among copies of one rating, the longest log wins (R7). A block that cannot be read comes from the
// next current or complete copy, or from any copy whose object has the same version (store rule
// 10).
//
// # Layers
//
// A current copy is read through the map's chain of parents, as the cluster reads it. An older copy
// may still have layers that the cluster has merged and forgotten since. The older maps on the
// drives show where these belong (lineage.go).
//
// Drives may also have layers that are newer than the map (layers.go). Their place is never
// guessed, because the data of a snapshot and of a rollback look alike. Options.Layers adds them by
// hand.
//
// # Encoded blocks
//
// A copy has only a pointer to an encoded block. Its bytes come from the shard files on any of the
// drives (stripes.go): from the shard that has them, or else from K others. With fewer the block is
// missing, and the error names each shard that could not be read.
//
// # Rescued clusters
//
// A rescue gives the cluster another identity, and both sides may have been written since. The side
// with the highest map index is read. Drives of the other side are never current.
//
// # What it does not do
//
// It repairs nothing, and checks no rights: whoever can read the directories can read the VDIs,
// unless they are encrypted. It cannot know of changes that only absent nodes have seen.
package offline
