// Package server serves a cluster's disks in the protocol of the original Sheepdog, to tgt and to
// QEMU up to 6.0.
//
//	server.go, conn.go  connections, and the bounds on their memory
//	handle.go           what each request means, and the result of each error
//	vdis.go             look up, create, clone, snapshot, roll back, delete
//	announce.go         actions that take a client two requests
//	owner.go            which connections belong to one client
//	inode.go, list.go   inodes and the list of vids, both made from the agreed map
//	data.go             read, write, discard, flush
//	lock.go, locks.go   which client writes which disk; lockfile.go keeps that across a restart
//	handles.go          disks that are open without a lock
//	vmstate.go          the memory that QEMU saves with a snapshot
//
// # Inodes
//
// No inode is stored. An index names the inode's own vid for every object that holds data, since
// the store does copy-on-write by itself. A client keeps its index in memory, and there are two
// ways in which that copy stays true:
//
//   - A client that is the only writer gets an index with holes. After a snapshot its next write is
//     answered with ReadOnly, and it looks the name up again.
//   - tgt, and every client of a shared disk, gets an index without holes. Its vid goes on meaning
//     the working disk after a snapshot. So it asks for every byte, and no other writer can make
//     its copy stale.
//
// # Goroutines
//
//	tend     1 from Start to Close: it puts idle locks to sleep and closes idle handles
//	serve    1 for each connection; Config.Admit limits them
//	answer   1 for each request, at most requestsMax for each connection
//	closing  1 for each lock or handle whose disk is being closed
package server
