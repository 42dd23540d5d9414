package client

import (
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// lockstep foresees a program's flushes from its last ones. Its guesses are hints, and flushes are
// handled in the same way without them. The session's mu guards it.
//
// A change that is expected to be the only one before the next flush goes with FUA, and the flush
// finds nothing left to do: one round trip instead of two. A database's log has such a change
// before every flush, and ext4's fsync before every other (bench fsync). A wrong guess costs one
// sync.
type lockstep struct {
	changes int // since the last flush
	bytes   int // that they wrote

	history uint8                  // a bit for each of the last flushes: it followed exactly one change
	trust   [1 << historyBits]int8 // for each history: how often such a flush came next
	small   int                    // flushes in a row that followed at most SoonBytesMax
}

const (
	historyBits = 4
	// Trust rises by one with each flush that follows one change, and falls by trustLost with any
	// other. So guesses are made where at least three of four are right.
	trustLost, trustEnough, trustMax = 3, 4, 7
	// soonAfter small flushes, the next one is expected to be small, too.
	soonAfter = 2
)

// change counts a change that writes n bytes, and says whether a flush is expected to follow it.
func (l *lockstep) change(n int) bool {
	l.changes++
	l.bytes += n
	return l.changes == 1 && l.trust[l.history] >= trustEnough
}

// soon says whether a flush is expected before much more is written. A bulk writer gets that answer
// for SoonBytesMax at most (store rule 4).
func (l *lockstep) soon() bool { return l.small == soonAfter && l.bytes <= objstore.SoonBytesMax }

// flush counts a flush.
func (l *lockstep) flush() {
	if l.changes == 0 {
		return
	}
	trust := &l.trust[l.history]
	l.history = l.history << 1 & (1<<historyBits - 1)
	if l.changes == 1 {
		*trust = min(*trust+1, trustMax)
		l.history |= 1
	} else {
		*trust = max(*trust-trustLost, 0)
	}
	if l.small = min(l.small+1, soonAfter); l.bytes > objstore.SoonBytesMax {
		l.small = 0
	}
	l.changes, l.bytes = 0, 0
}

// foresee gives a change the flags that follow from the expected flushes. mu is held.
func (s *session) foresee(p *piece) {
	l, r := &s.flushes.lockstep, &p.req
	fua := r.Flags&wire.FlagFUA != 0
	if l.change(len(r.Data)) && !s.shared {
		r.Flags |= wire.FlagFUA
	}
	// A write with FUA is its own flush. It is a bulk writer's if others are under way.
	alone := fua && !s.fills && s.changes.under.n == 0 && p.op.Len <= objstore.SoonBytesMax
	if r.Kind == wire.KindWrite && (alone || l.soon()) {
		r.Flags |= wire.FlagSoon
	}
}
