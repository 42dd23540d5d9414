// Package vhost serves one disk as a vhost-user-blk device. The hypervisor shares the guest's
// memory, and the server takes requests straight from the guest's virtio rings. Its rules
// are in docs/design/vhost-user.md.
//
//	hypervisor ── messages ──▶ conn: memory, rings, marks, dirty log ── starts and stops ─┐
//	                                                                                      ▼
//	guest ── kick ──▶ queue: take ─▶ check ─▶ copy ─▶ block.Device.Submit ... Push
//	      ◀── call ── Flush ◀─ used ring ◀─ copy ◀─── Queue
//
//	server.go   listening, and whose turn it is
//	conn.go     one hypervisor's connection; control.go: its messages
//	disk.go     opening the disk, and reporting its size
//	queue.go    one running ring; request.go: one request of it
//	ledger.go   which requests were taken and answered, also across a kill
//	backlog.go  the same in the guest's memory, for a migration
//	rewind.go   noticing that the guest's memory is older than its disk
//	ring.go     the split ring; memory.go: the guest's memory and its dirty log
//
// # Goroutines
//
//	serve, read   1 each for a connection
//	openDisk      1 for a connection, until its disk is open
//	queue.run     1 for each running ring
//
// # Locks
//
// A queue's mutex is held whenever the guest's memory is accessed, and never during a call of the
// Device. A notifier's mutex is taken last.
//
// # What it does not do
//
// It offers no packed rings, no IOMMU and no postcopy migration, and runs only on little-endian
// machines.
package vhost
