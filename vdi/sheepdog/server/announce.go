package server

import (
	"maps"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/vdi/sheepdog"
)

// announcement is the first half of an action that takes a client two requests. OpNew is the
// second half. The cluster changes only then, and in one step.
type announcement struct {
	by       owner
	snapshot *sheepdog.Inode // the header that the client wrote before it takes a snapshot
	rollback uint32          // the snapshot for which it deleted the working VDI
	at       time.Time
}

// announcementLife is after how long an announcement may be dropped.
const announcementLife = 10 * time.Minute

// announcements has the last announcement for each disk, by its identity.
type announcements struct {
	mu   sync.Mutex
	last map[uint64]announcement
}

func (a *announcements) put(disk uint64, next announcement) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.last == nil {
		a.last = map[uint64]announcement{}
	}
	maps.DeleteFunc(a.last, func(_ uint64, old announcement) bool { return time.Since(old.at) > announcementLife })
	next.at = time.Now()
	a.last[disk] = next
}

// take returns and forgets what a client has announced for a disk.
func (a *announcements) take(disk uint64, by owner) announcement {
	a.mu.Lock()
	defer a.mu.Unlock()
	last := a.last[disk]
	if !last.by.is(by) {
		return announcement{}
	}
	delete(a.last, disk)
	return last
}
