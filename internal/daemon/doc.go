// Package daemon is what `sheep daemon` runs: a node (cluster/node) with all that it serves. Tests
// build clusters of it (tests/world).
//
//	options.go              what a daemon is told; flags are read in package main
//	daemon.go               Start, Wait, Stop: the wiring
//	ports.go                its NBD servers and their listeners
//	gateway.go local.go     what NBD clients and the admin API see of the node
//	background.go joincheck.go    what it does beside serving
//	counters.go             counters for the admin API
package daemon
