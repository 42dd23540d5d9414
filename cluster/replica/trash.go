package replica

import (
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// The trash gives way to guests. The collector purges its oldest items when a drive runs short of
// space. A write that finds no space meanwhile is retried instead of failed. Minutely snapshots
// count as trash here, because they give way next (W4).

// trashWait is how long writes wait for the next purge, and for its space, before they fail.
const trashWait = 10 * time.Second

// HasTrash reports whether the trash holds a VDI. The collector calls it regularly, which also
// tells writes without space when the trash has last shrunk.
func (rt *Runtime) HasTrash(m *state.Map) bool {
	has, _ := rt.e.trash.follow(m)
	return has
}

// trashWatch tells whether the trash may still make room for a write.
type trashWatch struct {
	mu     sync.Mutex
	seen   *state.Map
	count  int       // VDIs in its trash
	shrank time.Time // when that number last fell

	first, last time.Time // of the present run of writes without space
}

// follow says whether the trash holds anything, and whether it has shrunk lately.
func (w *trashWatch) follow(m *state.Map) (has, shrinking bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.seen == nil || m.Index > w.seen.Index && !sameVDIs(m.VDIs, w.seen.VDIs) {
		count := 0
		for _, v := range m.VDIs {
			if v.Trash != nil || m.Transient(v) {
				count++
			}
		}
		if count < w.count {
			w.shrank = time.Now()
		}
		w.seen, w.count = m, count
	}
	return w.count > 0, !w.shrank.IsZero() && time.Since(w.shrank) < trashWait
}

// worthRetrying is called for each write that found no space. The wait is bounded, because the
// trash may hold nothing on the drive that is full.
func (w *trashWatch) worthRetrying(m *state.Map) bool {
	has, shrinking := w.follow(m)
	if !has && !shrinking {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if now.Sub(w.last) > trashWait {
		w.first = now
	}
	w.last = now
	return shrinking || now.Sub(w.first) < trashWait
}
