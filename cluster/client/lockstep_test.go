package client

import (
	"math/rand/v2"
	"testing"

	"github.com/sheepdog-go/sheepdog/objstore"
)

// guesses plays flushes that follow so many changes each, and counts the guesses.
func (l *lockstep) guesses(t *testing.T, flushes int, changes func(i int) int) (right, wrong int) {
	for i := range flushes {
		n := changes(i)
		for k := range n {
			switch guess := l.change(blockSize); {
			case guess && k > 0:
				t.Fatalf("change %d after a flush has FUA", k+1)
			case guess && n == 1:
				right++
			case guess:
				wrong++
			}
		}
		l.flush()
	}
	return right, wrong
}

func TestLockstepGuesses(t *testing.T) {
	for name, c := range map[string]struct {
		pattern []int
		right   int // of 120 flushes
	}{
		"a database's log":     {[]int{1}, 120},
		"ext4's fsync":         {[]int{3, 1}, 60},
		"flushes come in twos": {[]int{3, 0, 1, 0}, 30},
		"SQLite":               {[]int{4, 1, 1}, 80},
		"never one change":     {[]int{2}, 0},
	} {
		var l lockstep
		changes := func(i int) int { return c.pattern[i%len(c.pattern)] }
		l.guesses(t, 24, changes)
		if right, wrong := l.guesses(t, 120, changes); right != c.right || wrong != 0 {
			t.Errorf("%s: %d right and %d wrong; want %d and 0", name, right, wrong, c.right)
		}
	}
	r := rand.New(rand.NewPCG(1, 2))
	if _, wrong := new(lockstep).guesses(t, 10_000, func(int) int { return 1 + r.IntN(2) }); wrong > 500 {
		t.Errorf("%d wrong guesses in 10,000 random flushes", wrong)
	}
}

func TestLockstepBulkWriterLosesTheMark(t *testing.T) {
	const each = 128 << 10
	var l lockstep
	marked := func(writes int) (bytes int) {
		for range writes {
			if l.change(each); l.soon() {
				bytes += each
			}
		}
		l.flush()
		l.flush() // without changes, it says nothing
		return bytes
	}
	for i, step := range []struct{ writes, want int }{
		{1, 0}, {8, 0}, {1, each}, {100, objstore.SoonBytesMax}, {100, 0}, {1, 0}, {100, 0}, {1, 0}, {1, 0}, {2, 2 * each},
	} {
		if got := marked(step.writes); got != step.want {
			t.Errorf("step %d: %d bytes of %d writes have the mark; want %d", i, got, step.writes, step.want)
		}
	}
}
