package load

import (
	"testing"
	"time"
)

func TestRateOfALink(t *testing.T) {
	var m LinkMeter
	for _, x := range []struct {
		why           string
		at            time.Duration
		in, out, want uint64
	}{
		{"one sample", 0, 0, 0, 0},
		{"too short a span", 250 * ms, 100, 0, 0},
		{"the busier direction", 500 * ms, 500, 100, 1001},
		{"the other one", sec, 500, 3000, 3001},
		{"an idle link", 2 * sec, 500, 3000, 1},
		{"counters that were reset", 2500 * ms, 0, 0, 0},
		{"all samples are old", 4 * sec, 9000, 9000, 0},
	} {
		if got, held := m.Rate(start.Add(x.at), func() (in, out uint64) { return x.in, x.out }); got != x.want || held {
			t.Errorf("%s: %d bytes a second, want %d; held: %v", x.why, got, x.want, held)
		}
	}
}

func TestReadersThatAreHeldUp(t *testing.T) {
	idle := func() (in, out uint64) { return 0, 0 }
	for name, x := range map[string]struct {
		times []time.Duration // in ms, at which a reader stops and continues in turn
		want  bool
	}{
		"for a fifth of the time": {[]time.Duration{100, 300}, false},
		"one long stall":          {[]time.Duration{100, 400}, true},
		"several short ones":      {[]time.Duration{0, 100, 200, 300, 400, 500}, true},
		"one that has not ended":  {[]time.Duration{600}, true},
	} {
		var m LinkMeter
		m.Rate(start, idle)
		for i, at := range x.times {
			m.Hold(start.Add(at*ms), 1-i%2*2)
		}
		if _, held := m.Rate(start.Add(sec), idle); held != x.want {
			t.Errorf("%s: held is %v", name, held)
		}
	}
}
