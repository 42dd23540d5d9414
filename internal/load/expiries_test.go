package load

import (
	"testing"
	"time"
)

func TestR38Rests(t *testing.T) {
	var e Expiries
	now := start
	for i, x := range []struct {
		after, rest time.Duration // in seconds
		count       int           // in the last five minutes
	}{
		{0, 0, 1}, {16, 0, 2}, {16, 10, 3}, {16, 20, 4},
		{16, 20, 5},  // during the rest
		{140, 40, 6}, // two minutes after it
		{41, 80, 7}, {81, 160, 6}, {161, 320, 4}, {321, 600, 1}, {601, 600, 1},
		{721, 0, 1}, // the row has ended
	} {
		now = now.Add(x.after * sec)
		e.Add(now, uint64(i+1))
		e.Add(now, uint64(i+1))
		if _, rest := e.Flaps(now); rest != x.rest*sec || e.Count(now) != x.count {
			t.Errorf("failure %d: a rest of %v and %d expiries, want %v and %d", i+1, rest, e.Count(now), x.rest*sec, x.count)
		}
	}
}
