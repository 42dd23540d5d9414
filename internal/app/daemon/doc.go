// Package daemon is what `sheep daemon` runs: a node (cluster/node) with all that it serves. Tests
// build clusters of it (tests/world).
//
// daemon.go wires the parts together. Options holds the settings; package main reads the flags.
package daemon
