// Package manage has every administrative operation on a cluster, once, and the Go client.
//
//	sheep, sheep-csi, your program ─▶ Client ─┐
//	the routes of package admin ──────────────┼─▶ Manager ─▶ Cluster: the map, and commands
//	imports, backups, the original protocol ──┘
//
// An operation is a method of [Manager] that takes a request and returns a result. It validates the
// request, asks its [Observer] before it destroys data, proposes commands, and waits until the map
// shows the outcome. The tags of a request's fields say where its route takes them from.
//
// Errors wrap the standard kinds, such as fs.ErrNotExist and syscall.EBUSY. They give no advice
// about flags or routes: a front end adds its own, by the error's [Reason].
//
// The package links neither Prometheus nor the OpenAPI generator, and starts no goroutines.
package manage
