// The overlay adds this file to Go's runtime. ../../overlay.go lists the places that call it.

package runtime

import (
	"internal/abi"
	"unsafe"
)

var replay struct {
	armed  bool            // the next bubble is replayed
	bubble *synctestBubble // that is replayed now
	turn   guintptr        // the goroutine of the bubble that may run
	muted  guintptr        // see ReplayMute

	runnable [1 << 16]guintptr // the first n wait for the turn
	n        int
	yield    uint64 // the turn passes at one lock in so many; 0: at none

	// Streams of random numbers. A step lasts while one goroutine has the turn.
	sched uint64 // of the turn, select and timers
	user  uint64 // of math/rand and crypto/rand
	step  uint64 // of all else; it begins again with each step
	order uint64 // of maps; it is constant during a step

	steps, trace    uint64
	inside, outside uintptr          // the last numbers given to pointers
	kept            []unsafe.Pointer // targets of weak pointers
}

// ReplayNext makes the next bubble a function of seed. The turn passes wherever a goroutine blocks,
// and at one lock in yield.
func ReplayNext(seed, yield uint64) {
	if gomaxprocs != 1 || replay.armed || replay.steps != 0 {
		throw("a replay needs GOMAXPROCS=1, and a process of its own")
	}
	r := &replay
	r.armed, r.yield = true, yield
	r.sched, r.user = replayNext(&seed), replayNext(&seed)
}

// Replaying reports whether the caller is part of a replay.
func Replaying() bool { return replayRuns() }

// ReplayTrace returns the number of steps so far, and a hash of them.
func ReplayTrace() (steps, trace uint64) { return replay.steps, replay.trace }

// ReplayMute, until it is called with false, keeps what the goroutine does out of the run: it draws
// from no lasting stream, and keeps the turn unless it blocks.
func ReplayMute(on bool) {
	if gp := getg(); on && replayIn(gp) {
		replay.muted.set(gp)
	} else if replay.muted.ptr() == gp {
		replay.muted = 0
	}
}

func replayBegin(b *synctestBubble) {
	if r := &replay; r.armed {
		r.armed, r.bubble = false, b
		r.turn.set(getg())
	}
}

func replayEnd(b *synctestBubble) {
	if r := &replay; r.bubble == b {
		r.bubble, r.turn, r.order, r.kept = nil, 0, 0, nil
	}
}

//go:nosplit
func replayIn(gp *g) bool { return gp.bubble != nil && gp.bubble == replay.bubble }

// replayRuns reports whether the caller is a goroutine of the bubble, on its own stack.
//
//go:nosplit
func replayRuns() bool { gp := getg(); return replayIn(gp) && gp == gp.m.curg }

func replayMuted() bool { return replay.muted != 0 && replay.muted == replay.turn }

// replayNext draws from a stream, with SplitMix64.
//
//go:nosplit
func replayNext(s *uint64) uint64 {
	*s += 0x9e3779b97f4a7c15
	x := (*s ^ *s>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// replayDraw is replayNext for the goroutine that has the turn.
func replayDraw(s *uint64) uint64 {
	if replayMuted() {
		return uint64(cheaprand())<<32 | uint64(cheaprand())
	}
	return replayNext(s)
}

func replayN(n uint32) uint32 {
	if gp := getg().m.curg; gp == nil || !replayIn(gp) {
		return cheaprandn(n)
	}
	return uint32(replayDraw(&replay.sched) % uint64(n))
}

// replayTie orders timers of one instant, differently at each instant.
func replayTie(tw timerWhen) uint64 {
	s := uint64(tw.timer.rand)<<32 ^ uint64(tw.when)
	return replayNext(&s)
}

//go:linkname replayRand
func replayRand() uint64 {
	if !replayRuns() {
		return rand()
	}
	return replayDraw(&replay.user)
}

func replayFill(p []byte) bool {
	if !replayRuns() {
		return false
	}
	for i := range p {
		p[i] = byte(replayDraw(&replay.user))
	}
	return true
}

// replayHold keeps a runnable goroutine back, unless it has the turn or can have it.
func replayHold(gp *g) bool {
	r := &replay
	if !replayIn(gp) || r.turn.ptr() == gp {
		return false
	}
	if r.turn == 0 {
		r.turn.set(gp)
		return false
	}
	r.runnable[r.n].set(gp)
	r.n++
	return true
}

// replayParked ends the turn, unless the goroutine only waits for the runtime or for real I/O.
func replayParked(gp *g) {
	w := gp.waitreason
	forPeers := w >= waitReasonSleep && w <= waitReasonSyncWaitGroupWait
	inBubble := w >= waitReasonSynctestRun && w <= waitReasonSynctestWaitGroupWait
	if replayIn(gp) && (forPeers || inBubble) {
		replayPass(gp)
	}
}

// replayPass gives the turn to one of those that wait. The trace holds no address, so a println
// somewhere in the program does not change it.
func replayPass(gp *g) {
	r := &replay
	if r.turn.ptr() != gp {
		return
	}
	if r.turn = 0; r.n == 0 {
		return
	}
	r.order = replayNext(&r.sched)
	r.step = r.order
	i := int(r.order % uint64(r.n))
	r.n--
	r.turn, r.runnable[i] = r.runnable[i], r.runnable[r.n]
	r.steps++
	r.trace ^= uint64(r.n)<<48 ^ uint64(r.bubble.now) ^ r.user ^ r.order
	r.trace = replayNext(&r.trace)
	runqput(getg().m.p.ptr(), r.turn.ptr(), false)
}

func replayYield(gp *g) {
	casgstatus(gp, _Grunning, _Grunnable)
	dropg()
	replay.runnable[replay.n].set(gp)
	replay.n++
	replayPass(gp)
	schedule()
}

//go:linkname replayMaybeYield sync.maybeYield
func replayMaybeYield() {
	r := &replay
	if r.yield != 0 && r.n > 0 && replayRuns() && getg().m.locks == 0 && !replayMuted() && replayNext(&r.sched)%r.yield == 0 {
		mcall(replayYield)
	}
}

//go:linkname replaySyncHash internal/sync.replayHash
func replaySyncHash(t *_type, p unsafe.Pointer, h uintptr) uintptr { return replayHash(t, p, h) }

// replayHash hashes a key of a map. A pointer counts by the order of its first use as a key, since
// its address depends on the collector. The number lies in the spare half of the weak handle.
//
//go:linkname replayHash internal/runtime/maps.replayHash
func replayHash(t *_type, p unsafe.Pointer, h uintptr) uintptr {
	if t.PtrBytes == 0 {
		return typehash(t, p, h)
	}
	switch t.Kind() {
	case abi.Pointer, abi.Chan, abi.UnsafePointer:
		to := *(*unsafe.Pointer)(p)
		if spanOfHeap(uintptr(to)) == nil {
			return memhash64(p, h)
		}
		number := (*uintptr)(add(unsafe.Pointer(getOrAddWeakHandle(to)), 8))
		if *number == 0 && replayRuns() && !replayMuted() {
			replay.inside++
			*number = replay.inside
		} else if *number == 0 {
			replay.outside--
			*number = replay.outside
		}
		return memhash64(unsafe.Pointer(number), h)
	case abi.Interface:
		e := (*eface)(p)
		if e._type == nil {
			return h
		}
		dynamic := e._type
		if len((*interfacetype)(unsafe.Pointer(t)).Methods) > 0 {
			dynamic = (*iface)(p).tab.Type
		}
		if dynamic.IsDirectIface() {
			return replayHash(dynamic, unsafe.Pointer(&e.data), h)
		}
		return replayHash(dynamic, e.data, h)
	case abi.Array:
		a := (*arraytype)(unsafe.Pointer(t))
		for i := range a.Len {
			h = replayHash(a.Elem, add(p, i*a.Elem.Size_), h)
		}
		return h
	case abi.Struct:
		for _, f := range (*structtype)(unsafe.Pointer(t)).Fields {
			if !f.Name.IsBlank() {
				h = replayHash(f.Typ, add(p, f.Offset), h)
			}
		}
		return h
	}
	return typehash(t, p, h)
}
