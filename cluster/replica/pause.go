package replica

import (
	"context"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// pause parks writes to an object until resume, and waits until those that have numbers are
// committed (R16). So whoever copies, compares or repairs it sees what all members have, or are to
// have. Several may pause an object at once.
func (t *Tenure) pause(ctx context.Context, key objstore.Key) (resume func(), err error) {
	l := t.l
	l.mu.Lock()
	if l.ended() {
		l.mu.Unlock()
		return nil, errNotPrimary
	}
	if l.pauses == nil {
		l.pauses = map[objstore.Key]int{}
	}
	l.pauses[key]++
	if l.coder != nil {
		l.coder.Interrupt(key)
	}
	lsn := l.uncommitted(key, 0, objstore.BlocksPerObject, 0)
	l.mu.Unlock()
	resume = func() { l.resume(key) }
	if err := l.waitCommitted(ctx, lsn); err != nil {
		resume()
		return nil, err
	}
	return resume, nil
}

// isPaused says that no entry may change an object for the moment. mu is held.
func (l *leading) isPaused(key objstore.Key) bool { return l.pauses[key] > 0 || l.local.paused() }

// resume ends one pause of writes to an object.
func (l *leading) resume(key objstore.Key) {
	var b wire.Batch
	defer b.End()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ended() {
		return
	}
	if l.pauses[key]--; l.pauses[key] == 0 {
		delete(l.pauses, key)
	}
	l.rerun(&b)
}

// waitCommitted waits until the group is committed up to lsn, or as far as it can be for now.
func (l *leading) waitCommitted(ctx context.Context, lsn uint64) error {
	for {
		l.mu.Lock()
		// In a takeover everything in the tail counts: no client's entry is added. While the set is
		// too small for anything to commit, a joiner is what it waits for: entries keep their
		// numbers and bytes, committed or not.
		ok := l.log.commit >= lsn || l.takesOver() || l.low() || l.stalled() && l.change == nil && l.wanted() == nil
		ended := l.ended()
		l.mu.Unlock()
		switch {
		case ended:
			return errNotPrimary
		case ok:
			return nil
		}
		if err := wait.Sleep(ctx, time.Millisecond); err != nil {
			return err
		}
	}
}
