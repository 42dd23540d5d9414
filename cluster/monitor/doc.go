// Package monitor gathers the facts about a cluster for one node, and keeps the latest assessment.
// It asks the other nodes, and passes what it learns to package health. It serves no route, and
// words no finding.
//
// Goroutines: the five loops that [Monitor.Start] starts, until its context ends, and one for each
// node that a call asks, at most fanOutMax at once.
package monitor
