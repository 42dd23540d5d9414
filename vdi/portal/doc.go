// Package portal serves a cluster's exports over NVMe/TCP from one node. It is the backend of
// package nvme: it reports the node's paths to the cluster, holds the sessions that the cluster map
// assigns to the node, and gives turns to controllers. docs/design/nvme.md has the rules.
//
//	portal.go    the Portal, and the loop that follows the map
//	backend.go   what hosts may see, and their controllers
//	export.go    the decisions about one export: open, yield, give or end a turn
//	hosts.go     what this node knows of a host beyond its presence: its ID, secrets and last end
//	session.go   a session from its opening and barrier to its end; volumes
//	report.go    the node's address and paths, for the cluster map
//
// # Goroutines
//
//	run      1   Start … Close: makes all decisions, in reconcile
//	report   1   while a report is under way
//	hold     1   for each session
//	unlock   1   for each encrypted export, until its key is found
//
// Portal.mu guards all state. It is not held during calls of the server or the cluster.
package portal
