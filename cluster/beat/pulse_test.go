package beat

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestR36LateTimersStretchLimitsForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Pulse
		expect := func(when string, want time.Duration) {
			t.Helper()
			if got := p.Stretch(2 * time.Second); got != want {
				t.Errorf("%s: 2 s are stretched to %v, want %v", when, got, want)
			}
		}
		p.Sleeps(Base)
		time.Sleep(Base + lateSlack)
		expect("on time", 2*time.Second)
		time.Sleep(8 * time.Second)
		expect("before the loop has woken", 10*time.Second)
		p.Woke()
		time.Sleep(time.Second)
		expect("a second later", 10*time.Second)
		time.Sleep(time.Second)
		expect("when the limit has passed since", 2*time.Second)
	})
}

func TestR36WaitingThreadsStretchLimits(t *testing.T) {
	for waits, want := range map[float64]float64{0.1: 0, 0.5: 0, 0.75: 0.5, 1: lostMost} {
		synctest.Test(t, func(t *testing.T) {
			var p Pulse
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			began := time.Now()
			go p.Run(ctx, func() bool { return true }, func() (ran, waited time.Duration) {
				all := time.Since(began)
				waited = time.Duration(waits * float64(all))
				return all - waited, waited
			})
			time.Sleep(time.Minute)
			if got := p.Shortage(2 * time.Second); got < want-0.03 || got > want+0.03 {
				t.Errorf("threads wait for %v of the time: %.2f is lost, want %v", waits, got, want)
			}
		})
	}
}
