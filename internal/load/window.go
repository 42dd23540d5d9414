package load

import "time"

// R37: a VDI keeps only as much data under way as its path carries in a fraction of a second. The
// rest waits in its client, where it delays nobody else and is never sent twice.
//
// The path is not known, so it is measured: a window admits twice the bytes that were answered in
// the last 100 to 200 ms. It doubles with each round trip while answers come quickly, and shrinks
// as soon as a link, a drive or a processor makes them queue.

const (
	// windowedBytes is the size from which on a read or a write needs a place. A guest's queue of
	// smaller ones is short in bytes, and they are the requests whose cost counts.
	windowedBytes = 16 << 10
	// A window always admits windowLeast bytes, and one request. It admits a second one, which can
	// arrive at the primary while the first goes on to the secondaries, unless its VDI has
	// sessionCalls under way. Those keep the links busy, and more would only lengthen the queues.
	windowLeast  = 256 << 10
	sessionCalls = 6
	// Requests may also wait for something that is no queue, such as a group with too few copies.
	// A window that gets no answer for stuckAfter, and for stuckTimes as long as the last answer
	// took, stops counting them. It then admits twice as many, until an answer comes.
	stuckAfter = 4 * time.Second
	stuckTimes = 4

	windowTick = 100 * time.Millisecond // answers are counted in spans of this length
	windowIdle = time.Second            // after which an empty window is forgotten
)

// NeedsPlace reports whether a read or a write of this size has to enter a Window.
func NeedsPlace(bytes int64) bool { return bytes >= windowedBytes }

// Window bounds what a VDI has under way on one path. The caller serializes the use of all windows
// of a VDI.
type Window struct {
	all          *int64 // calls in all windows of the VDI
	calls, bytes int64  // under way
	round        int    // of the places that count

	tick     int64
	answered [2]int64      // bytes, in that tick and in the one before
	last     int64         // bytes of the last answer
	moved    time.Duration // when the last answer came, or the first request left
	took     time.Duration // how long that answer took
	opened   int64         // requests that are admitted because earlier ones are stuck
}

// NewWindow returns an empty window. The windows of one VDI share the counter all.
func NewWindow(all *int64) Window { return Window{all: all} }

// Place is a request's part of a Window.
type Place struct {
	round int
	since time.Duration
}

// Advance forgets the answers that no longer count.
func (w *Window) Advance(now time.Duration) {
	tick := int64(now / windowTick)
	switch passed := tick - w.tick; {
	case passed == 1:
		w.answered = [2]int64{0, w.answered[0]}
	case passed > 1:
		w.answered = [2]int64{}
	}
	w.tick = max(w.tick, tick)
}

// HasRoom reports whether another request may enter. It leaves the last answer out of the
// measurement: on a slow path, two large ones may come together by chance.
func (w *Window) HasRoom() bool {
	return w.calls < w.opened || w.calls < 2 && *w.all < sessionCalls ||
		w.bytes < max(windowLeast, 2*(w.answered[0]+w.answered[1]-w.last))
}

// count changes what is under way.
func (w *Window) count(calls, bytes int64) {
	w.calls, w.bytes = w.calls+calls, w.bytes+bytes
	*w.all += calls
}

// Enter gives a request a place, whether or not there is room.
func (w *Window) Enter(now time.Duration, bytes int64) Place {
	if w.calls == 0 {
		w.moved = now
	}
	w.count(1, bytes)
	return Place{w.round, now}
}

// Leave frees the place of a request that was answered, or was given up.
func (w *Window) Leave(now time.Duration, at Place, bytes int64, answered bool) {
	w.Advance(now)
	counts := at.round == w.round
	if counts {
		w.count(-1, -bytes)
	}
	if answered {
		w.answered[0] += bytes
		w.moved, w.last, w.opened = now, bytes, 0
		if counts {
			w.took = now - at.since
		}
	}
}

// Idle reports that the window may be forgotten.
func (w *Window) Idle(now time.Duration) bool { return w.calls == 0 && now-w.moved > windowIdle }

// Stuck reports that the requests under way seem to wait for something that is no queue.
func (w *Window) Stuck(now time.Duration) bool { return now-w.moved >= stuckAfter+stuckTimes*w.took }

// Open stops counting the requests under way, and admits twice as many.
func (w *Window) Open(now time.Duration) {
	w.opened = 2 * max(w.calls, w.opened)
	w.count(-w.calls, -w.bytes)
	w.round, w.moved = w.round+1, now
}
