package load

import (
	"math"
	"slices"
	"testing"
	"time"
)

// looks are so many looks of a Pace with a floor of 1,000 bytes for each.
type looks struct {
	times, flushes int           // in each look
	latency        time.Duration // of a flush
	copied         int64
}

func (l looks) apply(p *Pace) {
	for range l.times {
		for range l.flushes {
			took(p.Flushes(2), l.latency)
		}
		p.taken.Add(l.copied)
		p.Look(paceNow, 10_000)
	}
}

// Each case begins after one look at flushes of 100 ms, without copying.
func TestPaceStepByStep(t *testing.T) {
	for name, x := range map[string]struct {
		steps         []looks
		share, normal float64 // normal is in ms
	}{
		"beside clients":             {nil, 0.3, 100},
		"four looks without clients": {[]looks{{4, 0, 0, 0}}, 0.3, 100},
		"five":                       {[]looks{{5, 0, 0, 0}}, 1, 100},
		"clients hardly feel it":     {[]looks{{5, 4, 119 * ms, 5000}}, 0.4, 100},
		"they feel it":               {[]looks{{2, 4, 121 * ms, 5000}}, 0.075, 100},
		"too few samples":            {[]looks{{1, 3, sec, 5000}}, 0.3, 100},
		"just above the floor":       {[]looks{{1, 4, 164 * ms, 1300}}, 0.15, 100},
		"at the floor":               {[]looks{{1, 4, 164 * ms, 1100}}, 0.32, 101},
		"nothing is copied":          {[]looks{{1, 4, 164 * ms, 0}}, 0.3, 104},
		"the tenth look is a pause":  {[]looks{{9, 4, 100 * ms, 5000}, {1, 4, 130 * ms, 0}}, 0.48, 110},
		"a gap in the copying":       {[]looks{{1, 4, 100 * ms, 5000}, {9, 4, 100 * ms, 0}}, 0.5, 100},
		"its end":                    {[]looks{{1, 4, 100 * ms, 5000}, {10, 4, 100 * ms, 0}}, 0.3, 100},
	} {
		var p Pace
		for _, step := range slices.Insert(x.steps, 0, looks{1, 4, 100 * ms, 0}) {
			step.apply(&p)
		}
		if normal := p.Flushes(2).normal / 1e6; math.Abs(p.Share()-x.share)+math.Abs(normal-x.normal) > 1e-6 {
			t.Errorf("%s: the share is %v and %v ms are normal, want %v and %v", name, p.Share(), normal, x.share, x.normal)
		}
	}
}

func TestCopyingWaitsForItsBudget(t *testing.T) {
	var p Pace
	for _, x := range []struct {
		why      string
		at, wait time.Duration
		bytes    int // at 1,000 a second
	}{
		{"the first may exceed the burst", 0, 0, 550},
		{"the next pays for that", 0, 500 * ms, 1},
		{"it has", 501 * ms, 0, 9000},
		{"the speed may be raised meanwhile", 501 * ms, sec, 1},
	} {
		if got := p.Take(start.Add(x.at), 1000, x.bytes); got != x.wait {
			t.Errorf("%s: it waits %v, want %v", x.why, got, x.wait)
		}
	}
	looks{10, 4, ms, 5000}.apply(&p)
	if got := p.Take(start.Add(time.Hour), 1000, 1); got != 25*ms {
		t.Errorf("during a pause it waits %v", got)
	}
}
