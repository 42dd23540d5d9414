// Package balance corrects the plan of package place by what the drives really hold. It is pure:
// nodes describe their drives in a [Report], and the functions return moves.
//
//	Redirect    the leader gives a copy that waits for room to a node that has room
//	Even        the leader moves groups from the fullest drives to other nodes
//	WithinNode  a node moves groups between its own drives
//
// Only the leader's moves reach the cluster map, by [state.Rebalance], which checks each of them.
// So this package may use floating point numbers, and may change from release to release.
//
// # Fullness
//
// A drive's fullness is its data divided by the space that VDIs can use on it. It is 0 on an empty
// drive whatever else the file system holds, and 1 when writes begin to fail.
//
// # Why it comes to rest
//
// A group moves only if the drive that gets it ends up clearly emptier than the other drive was.
// Every move thus lowers the sorted list of fullnesses, and no move can be undone by the next.
// Differences within a tolerance start no move at all.
//
// # Wrong reports
//
// A wrong or stale report can cause a useless move, but no harm. A group keeps its old copy until
// the new one is in sync, and the receiving node checks its room itself.
package balance
