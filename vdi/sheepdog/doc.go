// Package sheepdog speaks the client protocol of the original Sheepdog. It has the frames, the
// layout of an inode, and a client that reads. Package server serves our disks in this protocol.
// Package importer copies disks out of a cluster that speaks it.
//
// A client sees objects, not disks. It turns a name into a vid and reads that vid's inode. The
// inode's index names the vid that owns each data object, or 0 for a hole:
//
//	"vm" ─▶ vid 7c2b26 ─▶ inode: header │ 7c2b25 │ 0 │ 7c2b26 │ …
//	                                        ▼            ▼
//	                           a snapshot's object    the disk's own object
//
// The client keeps the inode in memory. The protocol has no handshake and no authentication.
// Answers may come in any order. All integers are little-endian.
package sheepdog
