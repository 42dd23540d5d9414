package invariant

import (
	"sync"
	"testing"
)

func failureOf(f func()) (message any) {
	defer func() { message = recover() }()
	f()
	return nil
}

func TestHeld(t *testing.T) {
	var mu sync.Mutex
	if failureOf(func() { Held(&mu) }) == nil {
		t.Error("an unlocked mutex counts as held")
	}
	mu.Lock()
	defer mu.Unlock()
	if message := failureOf(func() { Held(&mu) }); message != nil {
		t.Errorf("a locked mutex fails with %v", message)
	}
}

func TestFailNamesTheInvariant(t *testing.T) {
	if got, want := failureOf(func() { Fail("term %d", 7) }), "broken invariant: term 7"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
