package replica

import (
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
//	is full                  all writes wait for as long as the drive gains room

const (
	// flagCrowded is a flag of KindAcks, beside those of transferroom.go: less than twice the
	// guests' reserve is free.
	flagCrowded = 128
	// crowdedFresh is how often a primary with pending objects asks a drive for its flags. It gets
	// no acknowledgements while its own groups are idle.
	crowdedFresh = 2 * time.Second
	// gainWait is how long a write without room waits for the drive to gain gainMin bytes.
	gainWait = 10 * time.Second
	gainMin  = 256 << 10
	// GainLag is how long the room of a freed block or stripe may take to show on a drive.
	GainLag = 3 * time.Second
	// recordMargin replaces RoomMargin for the encoder, which frees more than it takes.
	recordMargin = RoomMargin / 8
)

// codes is what the engine knows of the node's encoder.
type codes struct {
	active  atomic.Bool // the cluster has a pool with a code
	encoded moment      // when a group last encoded blocks
}

// moment is a time that goroutines share. The zero value is long ago.
type moment struct{ at atomic.Pointer[time.Time] }

func (m *moment) set() { m.at.Store(new(time.Now())) }

func (m *moment) within(d time.Duration) bool {
	at := m.at.Load()
	return at != nil && time.Since(*at) < d
}

// roomWatch tells whether a full drive still gains room. It watches the free space, because the
// encoders of many primaries may have data on the drive.
type roomWatch struct {
	free    atomic.Uint64
	gained  moment // or a write found no room for the first time
	refused moment
}

func (w *roomWatch) see(free uint64) {
	if was := w.free.Swap(free); free >= was+gainMin && was < 2*RoomMargin {
		w.gained.set()
	}
}

// worthRetrying is called for each write that found no room on the drive.
func (w *roomWatch) worthRetrying() bool {
	if !w.refused.within(gainWait) {
		w.gained.set()
	}
	w.refused.set()
	return w.gained.within(gainWait)
}

// roomMayCome says that a write without room should be tried again, because the trash or an encoder
// may free some. All watches see every call, so their waits run side by side. mu is held.
func (l *leading) roomMayCome() bool {
	may := l.e.trash.worthRetrying(l.e.agreed())
	if !l.e.codes.active.Load() {
		return may
	}
	watches := []*roomWatch{&l.e.disks.room(l.local.store).watch}
	for _, m := range l.members {
		if m.inSync() && m.room != nil {
			watches = append(watches, &m.room.watch)
		}
	}
	for _, w := range watches {
		may = w.free.Load() < RoomMargin+objstore.ObjectSize && w.worthRetrying() || may
	}
	return may
}

// WatchDrives updates the flags that acknowledgements carry, which keeps their cost out of writes.
// The encoder calls it before each scan; coded says that some pool has a code.
func (rt *Runtime) WatchDrives(m *state.Map, coded bool) {
	e := rt.e
	if e.codes.active.Store(coded); !coded {
		return
	}
	for _, x := range e.disks.rooms.Range {
		r, flags := x.(*driveRoom), uint32(0)
		if r.store.Err() != nil {
			continue
		}
		left, s, space := r.left(m.Settings, false), r.recent(), r.store.Space()
		r.watch.see(uint64(space.Free))
		if left < m.Settings.GuestReserve(space.Total, s.data, s.free) {
			flags |= flagCrowded
		}
		if left < 0 {
			flags |= flagFilled
			r.store.MakeRoom(space.Free - left) // the slots of encoded blocks wait for a checkpoint
		}
		r.crowding.Store(flags)
	}
}

// crowding returns a drive's flags for the encoder. s is nil if the group has lost its local copy.
func (e *Engine) crowding(s *objstore.Store) uint8 {
	if s == nil || !e.codes.active.Load() {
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

// PollSpace asks the replicas for the flags of their drives, if those are old. A later State shows
// the answers.
func (v View) PollSpace() {
	for _, m := range v.l.members {
		if m.inSync() && m.room != nil && !m.room.polled.within(crowdedFresh) {
			m.room.polled.set()
			v.l.askRoom(m)
		}
	}
}

// yieldToEncoder parks a large write at the fill limit, while the encoder works on the group. That
// leaves the rest of the drive to other guests. mu is held.
func (l *leading) yieldToEncoder(r *wire.Request, b *wire.Batch) bool {
	if l.coder == nil || !l.local.store.Large(len(r.Data)) || !l.anyDrive(flagFilled) ||
		!l.e.codes.encoded.within(GainLag) || !l.coder.Status().Encoding {
		return false
	}
	l.park(r, b)
	return true
}

// gainsRoom says that the group's encoder is about to free space, or just has. That ends by itself
// while nothing is written. mu is held.
func (l *leading) gainsRoom() bool {
	return l.coder != nil && (l.coder.Status().FreesSoon || l.encoded.within(GainLag))
}

// HasCodes reports whether the cluster had a pool with a code when the encoder last looked.
func (rt *Runtime) HasCodes() bool { return rt.e.codes.active.Load() }
