// Package load estimates who is slow and who should wait. docs/design/load.md lists every place
// where load can hold a write, and every way in which a node or a drive is judged.
//
// The package reads no clock, starts no goroutine, does no I/O and knows nothing of the cluster.
// Callers report what they saw and when, and carry out the answer. So each heuristic is tested by a
// table of cases, without a cluster.
//
//	question                            type       file         caller
//	Which node is slow? (R36)           Judge      judge.go     cluster/replica/slow.go
//	  How late are its signs of life?   Peer       signs.go
//	  Is its link slow, or only full?   LinkMeter  links.go
//	How fast may resyncs and scrubs go? Pace       pace.go      cluster/replica/pace.go
//	Whose turn is it? (T9)              Turns      turns.go     cluster/replica/fairness.go
//	How much may a VDI send? (R37)      Window     window.go    cluster/client/window.go
//	Does this node keep failing? (R38)  Expiries   expiries.go  cluster/node/expiries.go
//	Which drive is slow?                Drive      drives.go    cluster/monitor/slowdrives.go
//
// A mistake here can pause guests, but cannot lose data. What is committed, and whether an in-sync
// set can do without a member, is decided in cluster/replica.
package load
