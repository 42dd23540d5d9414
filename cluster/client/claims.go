package client

import (
	"slices"
	"sync"
)

// claims orders the changes of an encrypted VDI that touch the same block. The table in overlap.go
// cannot do that, because a merge begins with a read. Changes of whole blocks make claims too: a
// merge would write the old bytes over them.
type claims struct {
	mu   sync.Mutex // guards list and the claims in it; taken alone
	list []*cryptOp // oldest first; whoever submits Ops bounds it
}

// claim is the range of whole blocks that a change touches, in bytes.
type claim struct {
	first, end uint64
	blockers   int // older claims that overlap
}

func (a *claim) overlaps(b *claim) bool { return a.first < b.end && b.first < a.end }

// add takes a change in, and says whether it may begin at once.
func (l *claims) add(c *cryptOp, first, end uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	c.claim = claim{first: first, end: end}
	for _, older := range l.list {
		if c.overlaps(&older.claim) {
			c.blockers++
		}
	}
	l.list = append(l.list, c)
	return c.blockers == 0
}

// remove takes a finished change out, and returns those that may begin now.
func (l *claims) remove(c *cryptOp) (free []*cryptOp) {
	l.mu.Lock()
	defer l.mu.Unlock()
	at := slices.Index(l.list, c)
	l.list = slices.Delete(l.list, at, at+1)
	for _, younger := range l.list[at:] {
		if c.overlaps(&younger.claim) {
			if younger.blockers--; younger.blockers == 0 {
				free = append(free, younger)
			}
		}
	}
	return free
}
