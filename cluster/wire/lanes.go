package wire

import "runtime"

// Lanes is how a process divides its traffic to one node among connections (R30). One goroutine
// reads each connection, so more of them use more processors. Bulk data has lanes of its own, so
// that small requests do not queue behind it. Only the side that dials knows of lanes.
//
// The value is the number of lanes for small requests; as many follow for bulk data.
type Lanes int

// BulkBytes is the size from which on a read or a write is bulk data.
const BulkBytes = 64 << 10

// MachineLanes follows the number of processors. Fewer connections share more system calls, so a
// machine gets a second pair only from eight processors on. A program beside the nodes uses more
// than one pair only while it is busy.
func MachineLanes() Lanes { return Lanes(min(max(runtime.GOMAXPROCS(0)/4, 1), 8)) }

// FlagSpare, on a KindHello, says that the client can do without this lane. A node refuses it while
// connections are scarce, so that they remain for watches and first lanes. From level 6 on.
const FlagSpare = 1

// Count is the number of connections.
func (n Lanes) Count() int { return 2 * int(n) }

// Of returns the lane for a group with this index in its pool.
func (n Lanes) Of(index int, bulk bool) int {
	if bulk {
		return int(n) + index%int(n)
	}
	return index % int(n)
}
