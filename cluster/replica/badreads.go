package replica

import (
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// While writes wait for a missing copy (R10), a read of a bad block waits for it too (R34), so its
// client sends it again and again. A drive can take seconds to fail on a bad sector, and this one
// may have the group's last copy. The primary therefore remembers such reads, and tries them again
// only when the group has another set or another entry.

// badReads has the reads that no in-sync replica could serve, and when their last try began.
type badReads map[readID]objstore.Number

// readID is equal for all tries of a read.
type readID struct {
	key, gen      uint64
	vid, off, len uint32
}

func readIDOf(r *wire.Request) readID {
	return readID{r.IO.Key, r.IO.Gen, r.IO.Vid, r.IO.Off, r.IO.Len}
}

// awaitsMissing reports whether requests for bad blocks wait for a missing copy. mu is held.
func (l *leading) awaitsMissing() bool {
	invariant.Held(&l.mu)
	return l.low() && l.expectsCopy()
}

// standing changes with the set, and with each entry, such as a repair. mu is held.
func (l *leading) standing() objstore.Number {
	return objstore.Number{Term: l.term, LSN: l.log.last}
}

// noteBadRead remembers a request if it is a read that waits for a missing copy. mu is held.
func (l *leading) noteBadRead(r *wire.Request, began objstore.Number) {
	if r.Kind != wire.KindRead || !l.awaitsMissing() {
		return
	}
	if l.badReads == nil {
		l.badReads = badReads{}
	}
	l.badReads[readIDOf(r)] = began
}

// isBadRead reports whether a read has to wait without another try. mu is held.
func (l *leading) isBadRead(r *wire.Request) bool {
	if l.badReads == nil || !l.awaitsMissing() {
		l.badReads = nil
		return false
	}
	return l.badReads[readIDOf(r)] == l.standing()
}
