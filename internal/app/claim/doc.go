// Package claim ties a VDI to the guest that uses it, and not to a connection or a server. It is
// the one place where NBD, --direct, vhost-user and kernel devices decide what a reconnect means.
// Its rules are in docs/design/claims.md.
//
//	              a restart, or --direct takes the guest back
//	first open ──▶ held ───────────────────────────────────▶ resuming: requests wait
//	                │ ▲                                        │ │
//	                │ └───── nobody else has changed the VDI ──┘ │ somebody has, or the VDI was
//	                │                                            ▼ unlocked or replaced
//	                └──▶ ended ◀── the guest parts or ends ─── lost: requests fail
//
//	terms.go    what a claim is on, and whether a cluster map still honours it
//	keeper.go   the claims of one server; resume.go: opening their VDIs again
//	nbd.go      NBD clients, also the kernel; device.go: their requests
//	vhost.go    vhost-user front ends
//	loan.go     connections that the local node serves (--direct)
//	writer.go   which guest writes, and which was refused
//	use.go      read-only disks, and what else a platform says about a disk
//	plug.go     hot-plugged disks, whose mode is known only after the open
//	fenced.go   showing the cluster that a libvirt guest has lost its VDI
//	host.go     telling guests apart; store.go: the files
//
// A [Keeper] reaches the machine only through a [Host] and a [Store], so a simulation can run it.
//
// # Goroutines
//
//	Keeper.tend     1 for each claim
//	Keeper.resume   1 for each claim that is being resumed
//	device.attach   1 for each connection that waits for its claim
//	plugged.move    1 for each connection whose mode is not known yet
//	showFenced      1 for each lost claim of a libvirt guest
//
// # Locks
//
// Keeper.mu is held while a claim's file is written, which keeps the writes in order. It is never
// held while the cluster is asked, and requests do not take it, but for a connection's first
// change.
package claim
