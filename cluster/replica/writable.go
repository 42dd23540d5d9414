package replica

import (
	"errors"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// One figure decides whether a guest's write is refused (store rule 19): the writable bytes of each
// replica's drive. The status reports the same figure, so it cannot disagree with the guests.

// RoomMargin is what a replica must have left beyond an entry: what may be under way to it from all
// primaries at once.
const RoomMargin = state.WriteMargin

// refusalEvery is how often a primary notifies a replica of writes that its drive made fail.
const refusalEvery = time.Second

// refusalNotice is the meta of a KindSyncStart that asks for the position after such a write. Older
// programs send none and ignore it.
var refusalNotice = []byte{1}

// errAsked says that a replica had no room when it was last heard of, and is asked again.
var errAsked = errors.New("a replica has not reported its free space yet")

// creditOf is what a drive promises to primaries.
func creditOf(sp objstore.Space) int64 {
	if sp.Full || sp.InodesFree == 0 { // also where bytes are left, and inodes are not
		return 0
	}
	return sp.Free
}

// writable is what guests may still write to the drive, by its last promise.
func (d *peerDrive) writable() int64 { return state.Writable(int64(min(d.bytes.Load(), 1<<62))) }

// hasRoom says whether every replica promised space for the entry: nil, ENOSPC or errAsked. The
// primary's own drive needs no margin, because its store can still refuse the entry; but see
// keepsReserve.
func (l *leading) hasRoom(en *entry) (err error) {
	need := int64(len(en.Data))
	switch en.Kind {
	case objstore.KindWrite:
		if en.Vid == objstore.RecordVid {
			need = recordMargin - RoomMargin
		}
	case objstore.KindZero:
		// may need a table; a full replica refuses it only then, so it may take half of the margin
		need = -RoomMargin / 2
	default:
		return nil // frees, trims and merges go on when the disk is full
	}
	for _, m := range l.members {
		if !m.inSync() || m.room == nil || m.room.writable() >= need {
			continue
		}
		if time.Since(m.asked) >= roomFresh {
			l.askRoom(m)
		} else if !m.room.roomComes.Load() { // store rule 23
			return syscall.ENOSPC
		}
		err = errAsked
	}
	return err
}

// noteRefusal records a write that failed with ENOSPC on the drives that caused it. mu is held.
func (l *leading) noteRefusal() {
	invariant.Held(&l.mu)
	own := true
	for _, m := range l.members {
		if !m.inSync() || m.room == nil || !state.Full(m.room.writable()) {
			continue
		}
		if own = false; !m.room.notified.within(refusalEvery) {
			m.room.refused.Store(true)
			l.askRoom(m)
		}
	}
	if own {
		l.e.disks.room(l.local.store).refused.set()
	}
}

// takeRefusal returns the meta for a question to the drive's node.
func (d *peerDrive) takeRefusal() []byte {
	if !d.refused.Swap(false) {
		return nil
	}
	d.notified.set()
	return refusalNotice
}

// Room is what guests can still write to one of this node's drives.
type Room struct {
	// Writable is negative if the drive is overdrawn: resyncs, shards, the writes of its own
	// primaries and other programs can use the margin.
	Writable int64
	Full     bool      // the largest write is refused
	Near     bool      // it is full, or will be soon
	Refused  time.Time // when a write last failed because of this drive; zero: never
}

// Room describes a drive with the space sp.
func (e *Engine) Room(s *objstore.Store, sp objstore.Space) Room {
	r := Room{Writable: state.Writable(creditOf(sp))}
	r.Full = state.Full(r.Writable)
	r.Near = r.Full || sp.NearFull
	if at := e.disks.room(s).refused.at.Load(); at != nil {
		r.Refused = *at
	}
	return r
}
