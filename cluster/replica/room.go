package replica

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/invariant"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// The cluster's own copying stops at a drive's fill limit, and leaves the rest to guests (R33). The
// node that would store a copy decides, because only it knows its drives as they are now.
//
// A resync or a move between drives claims the room for its whole group before it begins. So
// several at once do not overshoot, and a group that cannot fit leaves no partial copy. It is
// checked again as the data arrives, since guests write meanwhile.

var errFillLimit = fmt.Errorf("the drive has reached the fill limit: %w", syscall.ENOSPC)

const (
	// usableFresh is how long a drive's usable size is remembered. Writes do not change it.
	usableFresh = time.Second
	// spaceLag is how long written bytes stay claimed: a store's free space shows them only later.
	spaceLag = 50 * time.Millisecond
)

// driveRoom is the engine's account of one of its drives.
type driveRoom struct {
	store   *objstore.Store
	claimed atomic.Int64 // bytes that copies under way have yet to bring
	sample  atomic.Pointer[roomSample]
	refused moment // when a guest's write last failed because of the drive

	// See encoderoom.go.
	crowding atomic.Uint32 // its flags
	full     atomic.Bool
	watch    roomWatch
}

type roomSample struct {
	data, free int64
	at         time.Time
}

func (d *disks) room(s *objstore.Store) *driveRoom {
	r, ok := d.rooms.Load(s)
	if !ok {
		r, _ = d.rooms.LoadOrStore(s, &driveRoom{store: s})
	}
	return r.(*driveRoom)
}

// recent returns the drive's data and free space at one moment. Counting the data takes a pass over
// all groups.
func (r *driveRoom) recent() *roomSample {
	s := r.sample.Load()
	if s == nil || time.Since(s.at) >= usableFresh {
		s = &roomSample{r.store.DataBytes(), r.store.Space().Free, time.Now()}
		r.sample.Store(s)
	}
	return s
}

// left is how many bytes may still be copied to the drive, with or without a claim.
func (r *driveRoom) left(settings state.Settings, urgent bool) int64 {
	return roomLeft(settings, r.store.Space(), r.recent(), urgent)
}

// roomLeft is left for a drive with this space. s decides the guests' reserve.
func roomLeft(settings state.Settings, sp objstore.Space, s *roomSample, urgent bool) int64 {
	switch {
	case sp.Total == 0:
		return math.MaxInt64 / 2
	case sp.InodesFree == 0:
		return -1
	}
	reserve := settings.GuestReserve(sp.Total, s.data, s.free)
	if urgent {
		reserve /= state.UrgentPart
	}
	return state.Writable(sp.Free) - reserve
}

// fullness is the used part of the usable space once all claims, and extra bytes, have arrived.
func (r *driveRoom) fullness(extra int64) float64 {
	s := r.recent()
	free := max(0, state.Writable(r.store.Space().Free))
	return 1 - float64(free-r.claimed.Load()-extra)/float64(max(1, state.Usable(s.data, s.free)))
}

// claim is the room that one copy has on a drive. A nil claim is a copy that needs none.
type claim struct {
	e      *Engine
	drive  *driveRoom
	urgent bool
	rest   int64 // guarded by the group's mu, or owned by a mover
}

// claimRoom returns nil if the drive does not have the room.
func (e *Engine) claimRoom(s *objstore.Store, bytes int64, urgent bool) *claim {
	c := &claim{e: e, drive: e.disks.room(s), urgent: urgent, rest: bytes + bytes/64} // with the tables
	if c.drive.claimed.Add(c.rest) > c.drive.left(e.agreed().Settings, urgent) {
		c.release()
		return nil
	}
	return c
}

// use accounts for bytes that are about to be written, unless guests have taken the room meanwhile.
func (c *claim) use(bytes int) error {
	if c == nil {
		return nil
	}
	if int64(bytes) > c.drive.left(c.e.agreed().Settings, c.urgent) {
		return errFillLimit
	}
	n := min(c.rest, int64(bytes))
	c.rest -= n
	time.AfterFunc(spaceLag, func() { c.drive.claimed.Add(-n) })
	return nil
}

func (c *claim) release() {
	if c != nil {
		c.drive.claimed.Add(-c.rest)
		c.rest = 0
	}
}

// endClaim forgets the room that a resync has claimed, or has asked for in vain.
func (c *localCopy) endClaim() {
	c.claim.release()
	c.claim, c.lacks = nil, 0
}

// reviewClaim ends a claim when the group's next state leaves no resync to this node. mu is held.
func (g *group) reviewClaim(next *state.Group) {
	self := g.e.self()
	if isMember(next.InSync, self) || g.agree != nil && isTarget(g.agree.Target, self.Node) && !isTarget(next.Target, self.Node) {
		g.local.endClaim()
	}
}

// bytesOf is the data that a copy holds. Encoded blocks are with the holders.
func bytesOf(data *objstore.Group) (bytes int64) {
	for _, u := range data.UsedAll {
		bytes += (u.Present - u.Encoded) * objstore.BlockSize
	}
	return bytes
}

// AppendSize writes the size of what is to be copied. It is the data of a KindSyncStart that asks
// for the position, and of TransferBegin.
func AppendSize(bytes int64) []byte { return binary.LittleEndian.AppendUint64(nil, uint64(bytes)) }

// ParseSize reads what AppendSize wrote.
func ParseSize(data []byte) (bytes int64, ok bool) {
	if len(data) != 8 {
		return 0, false
	}
	return int64(min(binary.LittleEndian.Uint64(data), 1<<60)), true
}

// announcedSize is what a primary tells a replica before a resync.
func (l *leading) announcedSize() []byte {
	l.mu.Lock()
	data := l.local.data
	l.mu.Unlock()
	if data == nil {
		return nil
	}
	return AppendSize(bytesOf(data))
}

// findRoom claims the room for a resync of a group of this size, if necessary on another drive.
// mu is held, and the copy is open.
func (g *group) findRoom(size int64) wire.Status {
	c := &g.local
	c.endClaim()
	have := bytesOf(c.data)
	if size <= have || g.agree == nil || c.store.Err() != nil {
		return wire.StatusOK
	}
	low := g.belowMinCopies()
	m := g.e.agreed()
	urgent := low || g.catchesUp(size-have)
	pool := m.Pool(g.id.Pool())
	anyDrive := low || pool != nil && !m.ClassExists(pool.Class)
	drives := []*objstore.Store{c.store}
	if g.e.cfg.Drives != nil {
		drives = g.e.cfg.Drives(g.id)
	}
	empty := have == 0 && c.data.Last().LSN == 0
	if !empty || !g.mayChangeDrive(empty) || len(drives) == 0 && anyDrive {
		if c.claim = g.e.claimRoom(c.store, size-have, urgent); c.claim != nil {
			return wire.StatusOK
		}
	}
	if g.mayChangeDrive(empty) {
		for _, s := range g.e.emptiestFirst(drives, c.store, size) {
			if s.Dropping(objstore.GroupID(g.id)) {
				continue
			}
			if room := g.e.claimRoom(s, size, urgent); room != nil {
				return g.takeDrive(s, room)
			}
		}
	}
	c.lacks = size - have
	return wire.StatusNoSpace
}

// belowMinCopies reports whether the group's writes wait for another copy (R10). mu is held.
func (g *group) belowMinCopies() bool {
	invariant.Held(&g.mu)
	m, intact := g.e.agreed(), 0
	for _, b := range g.agree.InSync {
		if m.Intact(b) {
			intact++
		}
	}
	p := m.Pool(g.id.Pool())
	return p != nil && intact < p.MinCopies
}

// catchesUp reports whether the node was in sync before and has only missed some writes. Without
// this exception, a restart would leave a well filled cluster degraded. mu is held.
func (g *group) catchesUp(missing int64) bool {
	if g.local.state == lost { // in doubt, it does not count the files that a resync replaces
		return g.agree.KeepsOld(g.node()) && g.local.data.InDoubt()
	}
	return g.agree.KeepsOld(g.node()) && (g.local.data.Last().LSN > 0 || missing <= 2*objstore.ObjectSize)
}

// mayChangeDrive reports whether nobody counts on the copy (R21), so that a resync may begin again
// on another drive. mu is held.
func (g *group) mayChangeDrive(empty bool) bool {
	c := &g.local
	if namesNode(g.agree.InSync, g.node()) || g.agree.Term < c.keepUntil || c.move != nil || c.state == ending {
		return false
	}
	return empty || c.syncing() && (c.state == lost || !g.agree.KeepsOld(g.node()))
}

// emptiestFirst orders drives for a new copy. The group's present drive has a small advantage, so
// that groups stay where the hash has put them while the drives are even.
func (e *Engine) emptiestFirst(drives []*objstore.Store, present *objstore.Store, size int64) []*objstore.Store {
	fullness := map[*objstore.Store]float64{present: -0.01}
	for _, s := range drives {
		fullness[s] += e.disks.room(s).fullness(size)
	}
	return slices.SortedStableFunc(slices.Values(drives), func(a, b *objstore.Store) int { return cmp.Compare(fullness[a], fullness[b]) })
}

// takeDrive has the resync go to the drive on which it has claimed room. mu is held.
func (g *group) takeDrive(s *objstore.Store, room *claim) wire.Status {
	invariant.Held(&g.mu)
	if s != g.local.store {
		g.outdate("that are resynced to another drive")
		g.e.cfg.SetStore(g.id, s)
		if !g.open() || g.local.store != s {
			room.release()
			return wire.StatusFailed
		}
	}
	g.local.claim = room
	return wire.StatusOK
}

// Holding is what this node has of a group.
type Holding struct {
	Group state.GroupID
	Store *objstore.Store
	Bytes int64
	// Shards says that these are shards of the group's stripes, and not the node's copy of it.
	Shards bool
}

// Shortage is a copy of a group that waits for room on a node.
type Shortage struct {
	Group state.GroupID
	Node  state.NodeID
	Bytes int64
}

// Holdings lists the groups that are open on this node's working drives, and their shards.
func (e *Engine) Holdings() (list []Holding) {
	e.eachGroup(func(g *group) {
		g.mu.Lock()
		store, data := g.local.store, g.local.data
		if data == nil && g.following != nil { // a secondary opens it with its first message
			if store = e.cfg.Store(g.id); store != nil && store.Holds(objstore.GroupID(g.id)) {
				data = store.GroupIfRoom(objstore.GroupID(g.id))
			}
		}
		g.mu.Unlock()
		if data != nil && store.Err() == nil {
			list = append(list, Holding{Group: g.id, Store: store, Bytes: bytesOf(data)})
		}
	})
	return append(list, e.shardHoldings()...)
}

// Shortages lists the resyncs that this node has refused for lack of room.
func (e *Engine) Shortages() (list []Shortage) {
	e.eachGroup(func(g *group) {
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.local.lacks > 0 {
			list = append(list, Shortage{g.id, g.node(), g.local.lacks})
		}
	})
	return list
}
