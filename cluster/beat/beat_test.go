package beat

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestLoopsWakeTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := After(Rest)
		time.Sleep(Rest - Base/3)
		if a, b := <-After(Base), <-slow; !a.Equal(b) {
			t.Errorf("one woke at %v, the other at %v", a, b)
		}
		if d := Until(Base); d != Base {
			t.Errorf("on the beat, the next one is %v away", d)
		}
	})
}

func TestTickerRestsUntilItIsRoused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const quick = 50 * time.Millisecond
		ticker := NewTicker(quick)
		want := func(d time.Duration) {
			t.Helper()
			began := time.Now()
			if got := (<-ticker.C).Sub(began); got != d {
				t.Fatalf("a tick after %v, want %v", got, d)
			}
			ticker.Next()
		}
		for range Linger / quick {
			want(quick)
		}
		want(Rest)
		for range 100 {
			ticker.Rouse()
			want(quick)
		}
		for range Linger / quick {
			want(quick)
		}
		want(Rest)
	})
}
