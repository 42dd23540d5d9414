package consensus

import (
	"testing"
	"time"
	"unsafe"

	"github.com/hashicorp/raft"
)

// withClockSet returns what time.Now would have, had somebody moved the machine's clock by whole
// seconds. Package time cannot change the wall time alone: it is the first word, from bit 30 on.
func withClockSet(t *testing.T, now time.Time, by time.Duration) time.Time {
	set := now
	*(*int64)(unsafe.Pointer(&set)) += int64(by/time.Second) << 30
	if set.Sub(now) != 0 || set.Round(0).Sub(now.Round(0)) != by {
		t.Fatal("time.Time has another layout")
	}
	return set
}

func TestSettingTheClockMovesNoDeadline(t *testing.T) {
	for _, by := range []time.Duration{-time.Hour, time.Hour} {
		origin := time.Now()
		start := origin.Add(time.Minute)

		var giving givingWay
		giving.beginQuiet(start)
		for passed, want := range map[time.Duration]bool{quietTime - 1: true, quietTime: false} {
			if got := giving.isQuiet(withClockSet(t, start.Add(passed), by)); got != want {
				t.Errorf("clock set by %v: quiet after %v is %v", by, passed, got)
			}
		}

		now := start
		s := &timedStore{stable: raft.NewInmemStore(), origin: origin, now: func() time.Time { return now }}
		ok(t, s.do("append", func() error {
			now = withClockSet(t, start.Add(time.Millisecond), by)
			if late := s.late(); late != time.Millisecond {
				t.Errorf("clock set by %v: a write of 1ms is late by %v", by, late)
			}
			return nil
		}))
	}
}
