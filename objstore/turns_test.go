package objstore

import (
	"testing"
	"testing/synctest"
	"time"
)

// Bulk writers pause only for flushes that wait much and that use the pause.
func TestRule28Turns(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		wait, gap   time.Duration // of each flush beside large writes, and between flushes
		own         bool          // the flushes stop while the bulk writer pauses
		least, most float64       // share of the time in which bulk writers pause
	}{
		"a database":                 {wait: 40 * ms, gap: ms, least: 0.4, most: 0.55},
		"a drive with quick flushes": {wait: ms, gap: ms},
		"an occasional flush":        {wait: 100 * ms, gap: 5 * time.Second},
		"the bulk writer's own":      {wait: 50 * ms, gap: 50 * ms, own: true, most: 0.06},
	} {
		synctest.Test(t, func(t *testing.T) {
			var x turns
			var paused time.Duration
			start := time.Now()
			for time.Since(start) < time.Minute {
				began := time.Now()
				x.begin(began)
				time.Sleep(c.wait)
				x.flushed(began)
				paused += x.left()
				for ; x.left() > 0; time.Sleep(ms) {
					if !c.own {
						x.begin(time.Now())
					}
				}
				time.Sleep(c.gap)
			}
			if share := float64(paused) / float64(time.Since(start)); share < c.least || share > c.most {
				t.Errorf("%s: bulk writers pause for %.2f of the time, want %.2f to %.2f", name, share, c.least, c.most)
			}
		})
	}
}
