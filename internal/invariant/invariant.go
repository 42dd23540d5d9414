// Package invariant lets code state what always holds, at the place where the state changes. The
// checks run in every test binary. The shipped programs skip them, so a check may be expensive:
//
//	if invariant.On && term < g.fence {
//		invariant.Fail("group %d: the term falls from %d to %d", g.id, g.fence, term)
//	}
//
// A check only looks: it changes nothing, sends nothing and reads no drive. It must hold whatever a
// client, a peer or a drive does, since bad input gets an error instead.
package invariant

import (
	"fmt"
	"sync"
	"testing"
)

// On is true in the binaries of go test. It is no build tag, which a plain `go test` would lack.
var On = testing.Testing()

// Fail ends the test, because an invariant is broken.
func Fail(format string, args ...any) {
	panic("broken invariant: " + fmt.Sprintf(format, args...))
}

// Held fails if mu is unlocked. It cannot tell which goroutine holds the lock.
func Held(mu *sync.Mutex) {
	if On {
		held(mu)
	}
}

// held is separate so that the compiler inlines Held.
func held(mu *sync.Mutex) {
	if mu.TryLock() {
		mu.Unlock()
		Fail("a function that needs a lock was called without it")
	}
}
