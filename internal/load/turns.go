package load

import "time"

const (
	// windowPerDrive is the size of a tenant's window, for each drive of the node. A request takes
	// one place, and another for each placeBytes.
	windowPerDrive = 8
	placeBytes     = 256 << 10
	// sharedFor is how long the node counts as shared after requests of two parties. A guest that
	// waits for each request comes to a node rarely, and the more rarely the busier it is.
	sharedFor = time.Second
	// TurnPeriod bounds a turn: a request loses its places after one or two periods. So a slow
	// drive or a silent replica cannot stop a tenant's requests to other groups.
	TurnPeriod = 100 * time.Millisecond
)

// Shared reports whether tenants take turns at a node. switched is when a request last followed one
// of another party.
func Shared(switched, now time.Duration) bool { return now-switched < sharedFor }

// Turns is one tenant's window of requests under way at a node (T9). The caller serializes its use.
type Turns struct {
	window int
	period int64  // the number of the present one
	taken  [2]int // places, by the parity of the period in which they were taken
}

// Turn is the places of one request.
type Turn struct {
	period int64
	places int
}

// Advance frees the places that were taken before the last period. Once in a period it asks how
// many drives the node has.
func (ts *Turns) Advance(now time.Duration, drives func() int) {
	period := int64(now / TurnPeriod)
	if period <= ts.period {
		return
	}
	if ts.taken[period%2] = 0; period > ts.period+1 {
		ts.taken = [2]int{}
	}
	ts.period, ts.window = period, windowPerDrive*max(drives(), 1)
}

// Take gives a request its places, unless the window is full.
func (ts *Turns) Take(bytes int) (Turn, bool) {
	if ts.taken[0]+ts.taken[1] >= ts.window {
		return Turn{}, false
	}
	t := Turn{ts.period, 1 + bytes/placeBytes}
	ts.taken[t.period%2] += t.places
	return t, true
}

// End frees a request's places, unless it has lost them already.
func (ts *Turns) End(t Turn) {
	if t.period >= ts.period-1 {
		ts.taken[t.period%2] -= t.places
	}
}
