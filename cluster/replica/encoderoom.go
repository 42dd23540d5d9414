package replica

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// New data takes M+1 copies until it is encoded. So a bulk write can fill drives that have room for
// its result. It is slowed down instead, in three stages:
//
//	a drive of the group     what happens
//	is crowded (80 % full)   blocks are encoded after a second of rest
//	is at the fill limit     large writes wait while the encoder works on their group
//	is full                  all writes wait for as long as the encoder gains room

const (
	// flagCrowded is a flag of KindAcks, beside those of transferroom.go: less than twice the
	// guests' reserve is free.
	flagCrowded = 128
	// crowdedFresh is how often a primary with pending objects asks a drive for its flags. It gets
	// no acknowledgements while its own groups are idle.
	crowdedFresh = 2 * time.Second
	// gainWait is how long a write without room waits for the encoder's next stripe.
	gainWait = 10 * time.Second
	// gainLag is how long the room of a freed block or stripe may take to show on the drive.
	gainLag = 3 * time.Second
	// recordMargin replaces RoomMargin for the encoder, which frees more than it takes.
	recordMargin = RoomMargin / 8
)

// roomWatch tells whether the encoder may still make room for a write.
type roomWatch struct {
	coded atomic.Bool // the cluster has a pool with a code

	mu          sync.Mutex
	gained      time.Time // when this node last encoded blocks or freed a stripe
	first, last time.Time // of the present run of writes without room
}

func (w *roomWatch) gain() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.gained = time.Now()
}

func (w *roomWatch) gainedWithin(d time.Duration) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return time.Since(w.gained) < d
}

// worthRetrying is called for each write that found no room. The first one waits even if this node
// has nothing to encode, because other primaries may have data on the full drive.
func (w *roomWatch) worthRetrying() bool {
	if !w.coded.Load() {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if now.Sub(w.last) > gainWait {
		w.first = now
	}
	w.last = now
	return now.Sub(w.first) < gainWait || now.Sub(w.gained) < gainWait
}

// roomMayCome says that a write without room should be tried again. Both watches see every call, so
// that their waits run side by side.
func (e *Engine) roomMayCome() bool {
	trash, encoder := e.trash.worthRetrying(e.agreed()), e.encoder.room.worthRetrying()
	return trash || encoder
}

// watchDrives updates the flags that acknowledgements carry. That keeps their cost out of writes.
func (e *Engine) watchDrives(m *state.Map, coded bool) {
	if e.encoder.room.coded.Store(coded); !coded {
		return
	}
	for _, x := range e.disks.rooms.Range {
		r, flags := x.(*driveRoom), uint32(0)
		if r.store.Err() != nil {
			continue
		}
		left, s := r.left(m.Settings, false), r.recent()
		if left < m.Settings.GuestReserve(r.store.Space().Total, s.data, s.free) {
			flags |= flagCrowded
		}
		if left < 0 {
			flags |= flagFilled
		}
		r.crowding.Store(flags)
	}
}

// crowding returns a drive's flags for the encoder.
func (e *Engine) crowding(s *objstore.Store) uint8 {
	if !e.encoder.room.coded.Load() {
		return 0
	}
	return uint8(e.disks.room(s).crowding.Load())
}

// anyDrive says that the drive of an in-sync replica has a flag. mu is held.
func (l *leading) anyDrive(flag uint8) bool {
	flags := l.e.crowding(l.local.store)
	for _, m := range l.members {
		if m.inSync() && m.room != nil {
			flags |= uint8(m.room.filled.Load())
		}
	}
	return flags&flag != 0
}

// crowded says that the group's blocks should not wait for their rest. mu is held.
func (l *leading) crowded() bool {
	now := time.Now()
	for _, m := range l.members {
		if !m.inSync() || m.room == nil {
			continue
		}
		if last := m.room.polled.Load(); last == nil || now.Sub(*last) >= crowdedFresh {
			m.room.polled.Store(&now)
			l.askRoom(m)
		}
	}
	return l.anyDrive(flagCrowded)
}

// yieldToEncoder parks a large write at the fill limit, while the encoder works on the group. That
// leaves the rest of the drive to other guests. mu is held.
func (l *leading) yieldToEncoder(r *wire.Request, b *wire.Batch) bool {
	if l.encoding == nil || !l.encoding.running || !l.local.store.Large(len(r.Data)) || !l.anyDrive(flagFilled) ||
		!l.e.encoder.room.gainedWithin(gainLag) {
		return false
	}
	l.park(r, b)
	return true
}
