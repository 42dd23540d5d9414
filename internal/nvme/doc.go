// Package nvme is an NVMe/TCP target for block devices that several servers offer together. It
// knows the protocol and keeps late writes out; a [Backend] decides who may connect, and which
// server does the I/O. docs/design/nvme.md has the reasoning and the rules.
//
// A subsystem has one namespace. A host has a controller for each path to it, and a controller has
// an admin queue and some I/O queues, each on its own connection. A controller ends when any of its
// connections does, or when its keep-alive time passes.
//
// # Turns
//
// A controller does I/O only during a turn, and is Inaccessible otherwise. Of a host's controllers
// for one subsystem, only the newest gets turns (NV1).
//
//	        Attachment.Acquire        requests of ended            the host renews its
//	        has returned (NV2)        turns are done (NV3)         event request (NV4)
//	standby ───────────────▶ draining ───────────────────▶ proving ───────────────────▶ serving
//	   ▲                                                                                   │
//	   └─── the Volume ends, a newer controller comes, or a command waits for too long ────┘
//
// When a turn ends, its commands are answered Inaccessible at once, and the host repeats them on
// another path. The Volume is closed when the Device has finished them all.
//
// The target reports no volatile write cache, and submits every change with FUA (NV5).
//
// # Goroutines
//
// Each connection has a reader. It also has a sender while its socket is full, and a goroutine that
// waits for memory while the budget is used up. Each controller has one goroutine for its turns.
// [Server.Shutdown] ends them all.
//
// # Locks
//
// The order is controller.lookupMu, Server.mu, controller.mu, queue.mu. Only lookupMu is held
// during a call of the Backend, and none during a call of a Device or while waiting for a host.
//
// Reservations, fused commands, metadata and TLS are not supported.
package nvme
