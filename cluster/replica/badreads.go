package replica

import (
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// While writes wait for a missing copy (R10), a read of a bad block waits for it too (R34), so its
// client sends it twice a second. A drive can take seconds to fail on a bad sector, and this one
// may have the group's last copy. The primary therefore pauses between its tries. It does not give
// them up, because the drive's error may pass, or an older copy may return.

// Each pause is as long as the read has waited so far, within these limits.
const (
	badReadPauseMin = time.Second
	badReadPauseMax = 2 * time.Minute
)

// badReads has the reads that no in-sync replica could serve.
type badReads map[readID]badRead

// badRead says when a read first failed, and when its next try is due.
type badRead struct{ since, next time.Time }

// readID is equal for all tries of a read.
type readID struct {
	key, gen      uint64
	vid, off, len uint32
}

func readIDOf(r *wire.Request) readID {
	return readID{r.IO.Key, r.IO.Gen, r.IO.Vid, r.IO.Off, r.IO.Len}
}

// note begins the pause of a read.
func (reads *badReads) note(r *wire.Request) {
	if *reads == nil {
		*reads = badReads{}
	}
	now := time.Now()
	x, known := (*reads)[readIDOf(r)]
	if !known {
		x.since = now
	}
	x.next = now.Add(min(max(now.Sub(x.since), badReadPauseMin), badReadPauseMax))
	(*reads)[readIDOf(r)] = x
}

// pausesRead reports whether the next try of a read is not due yet. mu is held.
func (l *leading) pausesRead(r *wire.Request) bool {
	if l.badReads == nil || !l.awaitsMissing() {
		l.badReads = nil
		return false
	}
	return time.Now().Before(l.badReads[readIDOf(r)].next)
}
