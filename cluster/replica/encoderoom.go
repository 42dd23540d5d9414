package replica

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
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
	// crowdedFresh is how often a primary with pending objects or dead blocks asks a drive for its
	// flags. It gets no acknowledgements while its own groups are idle.
	crowdedFresh = 2 * time.Second
	// gainWait is how long a write without room waits for the drive to gain gainMin bytes.
	gainWait = 10 * time.Second
	gainMin  = 256 << 10
	// refusalsGap is how long after the last write without room the next one waits again.
	refusalsGap = time.Minute
	// GainLag is how long the room of a freed block or stripe may take to show on a drive.
	GainLag = 3 * time.Second
	// recordMargin replaces RoomMargin for the encoder, which frees more than it takes.
	recordMargin = RoomMargin / 8
)

// errRoomComes has a client send its write again.
var errRoomComes = errors.New("a checkpoint is about to free space")

// codes is what the engine knows of the node's encoder.
type codes struct {
	active  atomic.Bool // the cluster has a pool with a code
	encoded moment      // when a group last encoded blocks
}

// follow is called before a map is used, so that no write is refused for lack of this knowledge.
func (c *codes) follow(m *state.Map) {
	c.active.Store(slices.ContainsFunc(m.Pools, func(p *state.Pool) bool { return p.Removed == nil && p.Code.Encodes() }))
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
//
// The free space also swings without any gain, as overwritten blocks wait for a checkpoint. So a
// rise counts only if it goes beyond all earlier ones, or if the refused writes would fit.
type roomWatch struct {
	free atomic.Uint64

	mu      sync.Mutex // guards what follows
	refused time.Time  // when a write last found no room
	gained  time.Time  // or such writes began
	best    uint64     // the most free space since they began, or would last have fitted
	need    uint64     // the largest of them
	up      int        // nodes in service at the last one
}

func (w *roomWatch) see(free uint64) {
	if was := w.free.Swap(free); min(was, free) >= 2*RoomMargin {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case free >= RoomMargin+w.need:
		w.gained, w.best = time.Now(), 0
	case free >= w.best+gainMin:
		w.gained, w.best = time.Now(), free
	}
}

// worthRetrying is called for each write that found no room on one of its drives. up counts the
// nodes in service: when one returns, encoders and sweeps continue, so the wait begins again.
func (w *roomWatch) worthRetrying(bytes, up int) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if w.free.Load() >= RoomMargin+uint64(bytes) { // it is another drive, or the room has just come
		return now.Sub(w.refused) < time.Second
	}
	if now.Sub(w.refused) >= refusalsGap || up > w.up {
		w.gained, w.best, w.need = now, w.free.Load(), 0
	}
	w.refused, w.need, w.up = now, max(w.need, uint64(bytes)), up
	return now.Sub(w.gained) < gainWait
}

// roomMayCome says that a write without room should be tried again, because the trash or an encoder
// may free some. All watches see every call, so their waits run side by side. mu is held.
func (l *leading) roomMayCome(r *wire.Request) bool {
	invariant.Held(&l.mu)
	may := l.e.trash.worthRetrying(l.e.agreed())
	if !l.e.codes.active.Load() {
		return may
	}
	own, bytes := l.local.store, len(r.Data)+2*objstore.BlockSize // it is extended to whole blocks
	watches := []*roomWatch{&l.e.disks.room(own).watch}
	watches[0].see(uint64(creditOf(own.Space())))
	for _, m := range l.members {
		if m.inSync() && m.room != nil {
			watches = append(watches, &m.room.watch)
		}
	}
	up := 0
	for _, n := range l.e.agreed().Nodes {
		if n.Up {
			up++
		}
	}
	for _, w := range watches {
		may = w.worthRetrying(bytes, up) || may
	}
	return may
}

// keepsReserve returns ENOSPC if a guest's write would use the margin of the primary's own drive.
// The encoder needs that margin to free dead blocks. mu is held.
func (l *leading) keepsReserve(en *entry) error {
	invariant.Held(&l.mu)
	if en.Kind != objstore.KindWrite || !l.e.codes.active.Load() {
		return nil
	}
	own, need := l.local.store, int64(len(en.Data))
	switch {
	case state.Writable(own.Space().Free) >= need:
		return nil
	case own.MakeRoom(RoomMargin + need): // store rule 23
		return errRoomComes
	}
	return syscall.ENOSPC
}

// WatchDrives updates the flags that acknowledgements carry, which keeps their cost out of writes.
// The encoder calls it before each scan.
func (rt *Runtime) WatchDrives(m *state.Map) {
	e := rt.e
	for _, x := range e.disks.rooms.Range {
		r, flags := x.(*driveRoom), uint32(0)
		if r.store.Err() != nil {
			continue
		}
		left, s, space := r.left(m.Settings, false), r.recent(), r.store.Space()
		r.watch.see(uint64(creditOf(space)))
		r.full.Store(state.Full(state.Writable(space.Free)) && !r.store.MakeRoom(RoomMargin+objstore.ObjectSize))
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

// anyFull says that the drive of an in-sync replica refuses large writes, and that no checkpoint
// will change that. mu is held.
func (l *leading) anyFull() bool {
	return l.e.codes.active.Load() && l.local.store != nil && (l.e.disks.room(l.local.store).full.Load() ||
		slices.ContainsFunc(l.members, func(m *member) bool {
			return m.inSync() && m.room != nil && state.Full(m.room.writable()) && !m.room.roomComes.Load()
		}))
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
	l.parkOrRefuse(r, b)
	return true
}

// gainsRoom says that the group's encoder is about to free space, or just has. That ends by itself
// while nothing is written. mu is held.
func (l *leading) gainsRoom() bool {
	return l.coder != nil && (l.coder.Status().FreesSoon || l.encoded.within(GainLag))
}

// HasCodes reports whether the cluster has a pool with a code.
func (rt *Runtime) HasCodes() bool { return rt.e.codes.active.Load() }
