package load

import (
	"testing"
	"time"
)

// fill takes turns until the window is full.
func fill(ts *Turns, now time.Duration, drives, bytes int) (taken []Turn) {
	ts.Advance(now, func() int { return drives })
	for turn, ok := ts.Take(bytes); ok; turn, ok = ts.Take(bytes) {
		taken = append(taken, turn)
	}
	return taken
}

func TestT9SizeOfATenantsWindow(t *testing.T) {
	for _, x := range []struct{ drives, bytes, want int }{
		{0, 4 << 10, 8}, {1, 4 << 10, 8}, {3, 4 << 10, 24}, {1, 255 << 10, 8}, {1, 256 << 10, 4}, {1, 4 << 20, 1},
	} {
		if got := len(fill(new(Turns), sec, x.drives, x.bytes)); got != x.want {
			t.Errorf("%+v: %d requests fit", x, got)
		}
	}
}

func TestT9TurnsEnd(t *testing.T) {
	for name, x := range map[string]struct {
		after      time.Duration
		ends, want int
	}{
		"all are under way":           {199 * ms, 0, 0},
		"three are answered":          {199 * ms, 3, 3},
		"all have lost their places":  {200 * ms, 0, 8},
		"late answers free no others": {200 * ms, 3, 8},
	} {
		var ts Turns
		first := fill(&ts, sec, 1, 0)
		got := len(fill(&ts, sec+x.after, 1, 0))
		for _, turn := range first[:x.ends] {
			ts.End(turn)
		}
		if got += len(fill(&ts, sec+x.after, 1, 0)); got != x.want {
			t.Errorf("%s: %d more requests fit, want %d", name, got, x.want)
		}
	}
	if !Shared(sec, 1999*ms) || Shared(sec, 2*sec) {
		t.Error("a node is not shared for exactly a second")
	}
}
