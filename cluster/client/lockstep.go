package client

// lockstep notices a program that flushes after every single change, as the log of a database does.
// Its changes then go with FUA, and its flushes find nothing left to do: one round trip instead of
// two. A wrong guess costs one sync. The session's mu guards it.
type lockstep struct {
	changes int // since the last flush
	streak  int // flushes in a row that followed exactly one change
}

// lockstepAfter is the streak from which on the next flush is expected.
const lockstepAfter = 8

// change counts a change, and says whether a flush is expected to follow it.
func (l *lockstep) change() bool {
	if l.changes++; l.changes > 1 {
		l.streak = 0
	}
	return l.streak >= lockstepAfter
}

// flush counts a flush.
func (l *lockstep) flush() {
	if l.changes == 1 {
		l.streak++
	}
	l.changes = 0
}
