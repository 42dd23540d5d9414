package node

import (
	"log/slog"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// NoRoom says what a node cannot write for want of space.
type NoRoom struct {
	Dir     string
	Log     bool          // the cluster's log; else the node's record of itself and its disks
	Waiting time.Duration // how long it has waited; 0: it was written to a reserve
}

// recordPause is the pause before another try to write the record.
const recordPause = time.Second

// record is whether there is space for the node's record of itself.
type record struct {
	mu    sync.Mutex // guards since
	since time.Time  // zero: there is room
}

// lacks notes how a step in the node's life went. It says whether only room was missing: then the
// step is to be tried again.
func (r *record) lacks(err error, dir string, log *slog.Logger) bool {
	no := vfs.NoRoom(err)
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case no && r.since.IsZero():
		r.since = time.Now()
		log.Error("no space for this node's metadata; waiting for free space", "dir", dir, "err", err,
			"next", "free space on that file system")
	case !no && !r.since.IsZero():
		log.Info("there is space for this node's metadata again", "dir", dir, "waited", time.Since(r.since).Round(time.Millisecond))
		r.since = time.Time{}
	}
	return no
}

// waiting is how long the node has waited for room; 0: it does not.
func (r *record) waiting() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.since.IsZero() {
		return 0
	}
	return max(time.Since(r.since), 1)
}
