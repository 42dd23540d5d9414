package objstore

import (
	"testing"
	"testing/synctest"
	"time"
)

// Every block is read once in a period, though a round takes longer than the store stays open.
func TestScrubKeepsItsPeriodAcrossRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const objects, period = 50, time.Hour
		r := newRotStore(t)
		for i := range uint32(objects - 1) {
			stage(t, r.g, Entry{Kind: KindWrite, Key: MakeKey(2, i), Vid: 2, Gen: 2, Data: fill(2, 8)})
		}
		if err := r.Checkpoint(); err != nil {
			t.Fatal(err)
		}
		r.Close()
		r.cfg.ScrubPeriod, r.cfg.ScrubBytesPerSecond = period, BlockSize
		var blocks, rounds int64
		for end := time.Now().Add(5 * period / 2); time.Now().Before(end); {
			s, err := Open(r.cfg)
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(100*time.Second + time.Millisecond) // not at the instant of a look, which would be repeated
			s.Close()
			blocks, rounds = blocks+s.Scrub().Blocks, rounds+s.Scrub().Rounds
		}
		if blocks != 3*objects*8 || rounds != 3 {
			t.Errorf("%d blocks in %d rounds, want %d in 3", blocks, rounds, 3*objects*8)
		}
	})
}

func TestScrubRestEnds(t *testing.T) {
	for name, end := range map[string]func(*rotStore){
		"the period is dropped":    func(r *rotStore) { r.SetScrubPeriod(0) },
		"a read finds a bad block": func(r *rotStore) { r.revisit(r.g.objects[r.key]) },
		"the clock is set back": func(r *rotStore) {
			r.scrub.mu.Lock()
			defer r.scrub.mu.Unlock()
			r.scrub.ended = r.scrub.ended.AddDate(1, 0, 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRotStore(t)
				r.SetScrubPeriod(time.Hour)
				r.SetScrubRate(1 << 20)
				time.Sleep(time.Minute)
				r.flip(3)
				time.Sleep(time.Minute)
				r.want("at rest", 0, 0)
				end(r)
				time.Sleep(time.Minute)
				r.want("afterwards", 1, 0)
			})
		})
	}
}
