package wire

import (
	"runtime"
	"strconv"
	"sync/atomic"
	"time"
)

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
func MachineLanes() Lanes {
	n, err := strconv.Atoi(benchLanes)
	if err != nil {
		n = runtime.GOMAXPROCS(0) / 4
	}
	return Lanes(min(max(n, 1), 8))
}

// benchLanes is set by the linker, for scripts/bench --lanes.
var benchLanes string

// FlagSpare, on a KindHello, says that the client can do without this lane. A node refuses it while
// connections are scarce, so that they remain for watches and first lanes.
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

// spreadFor is how long it takes a Spread to halve. If that was too early, a reader is saturated
// for a hundredth of this time.
const spreadFor = 100 * saturationWindows * saturationWindow

// Spread is how many lanes small requests use now. Those on one lane share their system calls and
// their writes to the journal, so further lanes cost CPU time (bench --lanes). The number doubles
// when a reader is saturated, and falls again with time. The zero value is one lane.
type Spread struct{ last atomic.Pointer[widening] }

type widening struct {
	to Lanes
	at time.Time
}

// Lanes returns the present number.
func (s *Spread) Lanes() Lanes {
	w := s.last.Load()
	if w == nil {
		return 1
	}
	return max(1, w.to>>(time.Since(w.at)/spreadFor))
}

// Widen takes the report of a saturated reader, unless that has measured the time before the last
// one.
func (s *Spread) Widen(most Lanes) {
	if w := s.last.Load(); w == nil || time.Since(w.at) >= saturationWindows*saturationWindow {
		s.last.CompareAndSwap(w, &widening{min(2*s.Lanes(), most), time.Now()})
	}
}
