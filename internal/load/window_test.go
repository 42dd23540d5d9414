package load

import (
	"testing"
	"time"
)

// admit lets requests enter until the window is full.
func admit(w *Window, now time.Duration, bytes int64) (n int) {
	for w.Advance(now); w.HasRoom(); n++ {
		w.Enter(now, bytes)
	}
	return n
}

func TestR37SizeOfAWindow(t *testing.T) {
	for name, x := range map[string]struct {
		bytes, elsewhere int64 // of each request; calls in the VDI's other windows
		answers          int
		age              time.Duration // of these
		want             int
	}{
		"an unknown path":                {bytes: 32 << 10, want: 8},
		"a second large request":         {bytes: 1 << 20, elsewhere: 4, want: 2},
		"not with six under way":         {bytes: 1 << 20, elsewhere: 5, want: 1},
		"twice all answers but the last": {bytes: 1 << 20, answers: 6, age: 199 * ms, want: 10},
		"old answers":                    {bytes: 1 << 20, answers: 6, age: 200 * ms, want: 2},
	} {
		w := NewWindow(&x.elsewhere)
		for range x.answers {
			w.Leave(sec, w.Enter(sec, x.bytes), x.bytes, true)
		}
		if got := admit(&w, sec+x.age, x.bytes); got != x.want {
			t.Errorf("%s: %d requests fit, want %d", name, got, x.want)
		}
	}
	if NeedsPlace(16<<10-1) || !NeedsPlace(16<<10) {
		t.Error("requests do not need a place from 16 KiB on")
	}
}

func TestR37StuckWindowOpens(t *testing.T) {
	for _, x := range []struct{ took, stuck time.Duration }{{0, 4 * sec}, {2 * sec, 12 * sec}} {
		w, now := NewWindow(new(int64)), x.took
		w.Leave(now, w.Enter(0, 1<<20), 1<<20, true)
		if w.Idle(now+sec) || !w.Idle(now+sec+ms) {
			t.Error("an empty window is not forgotten after a second")
		}
		for _, want := range []int{2, 4, 8} {
			if got := admit(&w, now, 1<<20); got != want {
				t.Errorf("%d requests fit, want %d", got, want)
			}
			if now += x.stuck; w.Stuck(now-ms) || !w.Stuck(now) || w.Idle(now) {
				t.Errorf("after an answer of %v, the window is not stuck after %v", x.took, x.stuck)
			}
			w.Open(now)
		}
	}
}
