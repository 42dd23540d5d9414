package objstore

import (
	"testing"
	"testing/synctest"
	"time"
)

// Bulk writers pause their small writes only for a flushing writer that gains from it.
func TestRule28JournalTurns(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		beside, alone time.Duration // between two writes of the flushing writer
		bulk          int           // writes in each millisecond
		stalls        bool          // the flushing writer gains nothing in every third period
		least, most   float64       // share of the time in which the bulk writer pauses
	}{
		"a database":            {beside: 8 * ms, alone: ms, bulk: 8, least: 0.1, most: 0.12},
		"one on a noisy drive":  {beside: 8 * ms, alone: ms, bulk: 8, stalls: true, least: 0.1, most: 0.12},
		"one with its own pace": {beside: 8 * ms, alone: 8 * ms, bulk: 8, most: 0.02},
		"an occasional flush":   {beside: 200 * ms, alone: ms, bulk: 8},
		"few other writes":      {beside: ms, alone: ms, bulk: 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			var x journalTurns
			var paused, last time.Duration
			for now := time.Duration(0); now < time.Minute; now += ms {
				gap, bulk := c.beside, c.bulk
				if x.left() > 0 {
					gap, bulk, paused = c.alone, 0, paused+ms
				}
				if c.stalls && now/journalPeriod%3 == 0 {
					gap = c.beside
				}
				for range bulk {
					x.staged(&Entry{})
				}
				if now-last >= gap {
					x.staged(&Entry{Soon: true})
					last = now
				}
				time.Sleep(ms)
			}
			if share := float64(paused) / float64(time.Minute); share < c.least || share > c.most {
				t.Errorf("%s: the bulk writer pauses for %.3f of the time, want %.2f to %.2f", name, share, c.least, c.most)
			}
		})
	}
}
