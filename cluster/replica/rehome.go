package replica

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/copier"
	"github.com/sheepdog-go/sheepdog/cluster/stall"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// A node moves its copy of a group from one of its disks to another without anybody else's
// noticing: the in-sync set stays as it is, and so does redundancy.
//
//	copying  the other disk's copy is marked as a mixture; objects whose versions differ are copied to it, again and again, while the group goes on
//	sealed   the group takes no entry; what still differs is copied, made durable, and the mark comes off
//	moved    the group goes on there; the old copy is dropped
//
// A crash leaves either one whole copy beside a mixture, which is discarded, or two whole ones:
// then the longer counts, and it has all that was flushed (store rule 21; who starts a node settles
// it before anything else is written).

// move is one under way. Guarded by the group's mu.
type move struct {
	to     *objstore.Store
	paused bool // no entry is taken
	off    bool // the copy is to change without entries, or was given up: the move is to end
}

const (
	// over what changed meanwhile, before the group is sealed with whatever is left
	movePasses  = 16
	moveRestMax = 2 << 20 // bytes that may be left to copy when it is sealed
)

var (
	// ErrBusy: the group cannot be moved now, because it is being resynced or taken over; later it
	// can.
	ErrBusy = stall.For(health.ForTurn, errors.New("the group is being resynced"))
	// errSourceFailed: the disk that the group should leave takes no orders any more.
	errSourceFailed = errors.New("its drive has failed")
)

// GroupsOn lists the groups that a disk keeps, also those of which nothing is written yet. A copy
// does not count if the group has moved to another disk, or got another one because this one
// failed. An outdated copy counts until it is deleted.
func (e *Engine) GroupsOn(s *objstore.Store) []state.GroupID {
	var list []state.GroupID
	known := map[state.GroupID]bool{}
	e.eachGroup(func(g *group) {
		g.mu.Lock()
		store, outdated := g.local.store, g.hasOutdated(s)
		g.mu.Unlock()
		if store == s || outdated {
			list = append(list, g.id)
		}
		known[g.id] = store != nil || outdated
	})
	for _, id := range s.Groups() {
		if !known[state.GroupID(id)] {
			list = append(list, state.GroupID(id))
		}
	}
	return list
}

// Move moves our copy of a group to another disk of this node. It returns when the group is served
// from there and the old copy is gone for good. flip is called at the moment from which
// Config.Store must answer with the new disk. On an error the group is where it was; a later
// attempt, or a restart, cleans up what is left.
func (e *Engine) Move(ctx context.Context, id state.GroupID, to *objstore.Store, flip func()) error {
	g := e.group(id)
	g.mu.Lock()
	switch {
	case len(g.outdated) > 0: // the move might delete it
		g.mu.Unlock()
		return ErrBusy
	case !g.open():
		g.mu.Unlock()
		return fmt.Errorf("move group %d: it has no drive", id)
	case g.local.store == to:
		g.mu.Unlock()
		return nil
	case g.local.move != nil || g.local.syncing() || g.local.data.InDoubt() || g.awaitsResync() && g.local.lacks == 0:
		g.mu.Unlock()
		return ErrBusy // a resync comes first, unless it has found no room here
	case g.local.store.Err() != nil:
		g.mu.Unlock()
		return errSourceFailed
	}
	mv := &move{to: to}
	g.local.move = mv
	m := &mover{e: e, g: g, mv: mv, from: g.local.store, src: g.local.data, flip: flip, bad: map[objstore.Key][]*objstore.BlockError{}}
	g.mu.Unlock()
	if bytes := bytesOf(m.src); bytes > 0 { // R33
		if m.room = e.claimRoom(to, bytes, false); m.room == nil {
			m.release()
			return fmt.Errorf("move group %d: %w", id, errFillLimit)
		}
		defer m.room.release()
	}
	if err := m.run(ctx); err != nil {
		return fmt.Errorf("move group %d: %w", id, err)
	}
	return nil
}

// awaitsResync reports whether this node should have the group, and is not in sync. mu is held.
func (g *group) awaitsResync() bool {
	return g.agree != nil && isTarget(g.agree.Target, g.node()) && !isMember(g.agree.InSync, g.e.self())
}

// mover does one move.
type mover struct {
	e    *Engine
	g    *group
	mv   *move
	from *objstore.Store
	src  *objstore.Group
	dst  *objstore.Group
	flip func()
	room *claim

	// An object was ahead of the group's last entry (R20), so a write can lower its version.
	sawAhead bool

	// bad blocks that were to be healed before they were copied
	heals int
	bad   map[objstore.Key][]*objstore.BlockError // those that travel as bad
}

// moveHealsMax is how many bad blocks a move stops for.
const moveHealsMax = 256

func (m *mover) run(ctx context.Context) error {
	err := m.begin()
	if err == nil {
		err = m.follow(ctx)
	}
	if err == nil {
		err = m.seal(ctx)
	}
	if err != nil {
		m.undo()
		return err
	}
	m.g.resume()
	// at once, not by the next scrub: until then a copy fewer of these is good
	for _, list := range m.bad {
		for _, bad := range list {
			m.e.Rotten(bad)
		}
	}
	id := objstore.GroupID(m.g.id)
	if err := m.from.DropGroup(id); err != nil {
		m.release()
		return err
	}
	err = m.from.SyncWait()
	m.release()
	return err
}

// begin makes an empty copy there, marked as a mixture.
func (m *mover) begin() error {
	id := objstore.GroupID(m.g.id)
	if err := m.mv.to.DropGroup(id); err != nil { // of an earlier attempt
		return err
	}
	if m.dst = m.mv.to.GroupIfRoom(id); m.dst == nil {
		return syscall.ENOSPC
	}
	return m.dst.SetSyncing()
}

// follow copies until little is left.
func (m *mover) follow(ctx context.Context) error {
	sum := 0
	for range movePasses {
		n, err := m.pass(ctx, false)
		if err != nil {
			return err
		}
		sum += n
		if n <= moveRestMax {
			break
		}
	}
	if sum == 0 {
		return nil
	}
	return m.mv.to.SyncWait() // so that sealing syncs little
}

// pass copies the objects that differ and says how many bytes that took. Sealed means that nothing
// changes any more.
func (m *mover) pass(ctx context.Context, sealed bool) (bytes int, err error) {
	if err := m.from.Commit(); err != nil {
		return 0, err
	}
	ours, err := versions(m.src, false)
	if err != nil {
		return 0, err
	}
	theirs, err := versions(m.dst, true)
	if err != nil {
		return 0, err
	}
	last := m.src.Last().LSN
	for key, v := range ours {
		if theirs[key] == v {
			continue
		}
		if err := m.going(ctx); err != nil {
			return bytes, err
		}
		common := theirs[key].LSN
		if m.sawAhead = m.sawAhead || v.LSN > last; m.sawAhead {
			common = 0
		}
		n, err := m.object(ctx, key, common, sealed)
		bytes += n
		if err == nil && !sealed {
			err = m.room.use(n)
		}
		switch {
		case errors.Is(err, objstore.ErrStale) && !sealed:
			// changed while it was read: the next pass has it
			bytes += objstore.BlockSize
		case err != nil:
			return bytes, fmt.Errorf("object %v: %w", key, err)
		}
	}
	for key := range theirs {
		if _, ok := ours[key]; !ok {
			if err := m.dst.DeleteObject(key); err != nil {
				return bytes, err
			}
		}
	}
	return bytes, nil
}

// versions are those of a group's objects on a disk. checked: a damaged one has none, since what is
// there is not what its version says.
func versions(st *objstore.Group, checked bool) (map[objstore.Key]objstore.Number, error) {
	list := map[objstore.Key]objstore.Number{}
	err := st.Objects(0, func(o objstore.ObjectInfo) bool {
		list[o.Key] = o.Version
		if checked && o.Damaged {
			list[o.Key] = objstore.Number{}
		}
		return true
	})
	return list, err
}

// object makes the object there what it is here. common is as in copier.Config.
func (m *mover) object(ctx context.Context, key objstore.Key, common uint64, sealed bool) (bytes int, err error) {
	to := &objectHere{key: key, store: m.mv.to, data: m.dst}
	defer to.discard()
	pay := func(n int) error { return m.e.payCopy(ctx, n) }
	c := copier.New(copier.Config{Source: &objectHere{key: key, store: m.from, data: m.src}, Target: to,
		Layers: m.e.copiedLayers(), Common: common, Draft: !sealed, Pay: pay, Heal: healWith(m.heal)})
	if !sealed {
		if err := c.Precopy(); err != nil {
			return c.Bytes, err
		}
	}
	err = c.Finish()
	if bad, ok := errors.AsType[*objstore.BlockError](err); ok && errors.Is(err, objstore.ErrDamaged) && !sealed && m.g.healRot(bad) == nil {
		return c.Bytes, objstore.ErrStale // the next pass has it
	}
	if err == nil {
		m.bad[key] = c.Bad // they are healed there as they would be here (store rule 13)
		if !sealed {
			err = pay(c.Unpaid + objstore.BlockSize)
		}
	}
	return c.Bytes, err
}

// heal has a bad block repaired before it is copied, unless there were too many.
func (m *mover) heal(bad *objstore.BlockError) error {
	if m.heals == moveHealsMax {
		return errLater
	}
	m.heals++
	return m.g.healRot(bad)
}

// seal stops the group's entries for as long as it takes to copy the rest, make it durable and go
// on there.
func (m *mover) seal(ctx context.Context) error {
	g := m.g
	g.mu.Lock()
	if l := g.leading; m.mv.off || g.local.data != m.src || g.local.syncing() || l != nil && (l.takesOver() || l.resigned() || l.handTo != state.NoNode) {
		g.mu.Unlock()
		return ErrBusy
	}
	m.mv.paused = true
	at := g.log.last
	g.mu.Unlock()
	if _, err := m.pass(ctx, true); err != nil {
		return err
	}
	if m.src.AheadOfLog() { // versions do not show a deletion, but a rewound log says the same (R19)
		if err := m.dst.Rewind(objstore.Number{}); err != nil {
			return err
		}
	}
	if err := m.dst.SetTermStarts(m.src.TermStarts()); err != nil {
		return err
	}
	m.dst.NoteFlushed(m.src.Flushed())
	if err := m.dst.EndSyncing(m.src.Last()); err != nil {
		return err
	}
	if same, err := m.equal(); err != nil || !same {
		return errors.Join(err, ErrBusy)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if m.mv.off || g.local.data != m.src || g.local.syncing() || g.log.last != at || !m.mv.paused {
		return ErrBusy // it was given up, or taken over, meanwhile
	}
	m.dst.NoteFlushed(m.src.Flushed())
	m.flip()
	g.local.store, g.local.data = m.mv.to, m.dst
	g.log.journaled = g.log.last
	m.mv.paused = false
	return nil
}

// equal compares once more what the group has here and there, by name and version.
func (m *mover) equal() (bool, error) {
	ours, err := versions(m.src, false)
	if err != nil {
		return false, err
	}
	theirs, err := versions(m.dst, true)
	return err == nil && maps.Equal(ours, theirs), err
}

// undo drops the copy there, for good, before anything else may happen to the one here.
func (m *mover) undo() {
	if m.mv.to.Err() == nil {
		if err := m.mv.to.DropGroup(objstore.GroupID(m.g.id)); err == nil {
			m.mv.to.SyncWait()
		}
	}
	m.release()
}

// release lets the group go on.
func (m *mover) release() {
	m.g.mu.Lock()
	if m.g.local.move == m.mv {
		m.g.local.move = nil
	}
	m.g.mu.Unlock()
	m.g.resume()
}

// going says why the move must end.
func (m *mover) going(ctx context.Context) error {
	m.g.mu.Lock()
	off := m.mv.off || m.g.local.data != m.src
	m.g.mu.Unlock()
	if off {
		return ErrBusy
	}
	return context.Cause(ctx)
}

// paused says that the group takes no entries for a moment.
func (c *localCopy) paused() bool { return c.move != nil && c.move.paused }

// unpause lets entries in again; the move is tried anew.
func (c *localCopy) unpause() {
	if c.move != nil {
		c.move.paused = false
	}
}

// holdsResync says that a resync of us has to wait until a move has ended, and ends it.
func (c *localCopy) holdsResync() bool {
	c.endMove()
	return c.move != nil
}

// endMove has a move that is under way fail with ErrBusy.
func (c *localCopy) endMove() {
	if c.move != nil {
		c.move.off = true
	}
}

// resume does what waited while the group was paused.
func (g *group) resume() {
	var b wire.Batch
	g.mu.Lock()
	switch {
	case g.leading != nil:
		g.leading.advance(&b)
		g.leading.rerun(&b)
	case g.following != nil:
		if g.local.store != nil {
			g.ack(&b)
		}
	}
	g.mu.Unlock()
	b.End()
}

// tellFailed tells the primary that our disk takes nothing any more, so that it need not find out
// by a write. mu is held.
func (g *group) tellFailed(b *wire.Batch) {
	if g.local.store == nil || g.local.store.Err() == nil || g.agree == nil || !isMember(g.agree.InSync, g.e.self()) || g.agree.Primary.Node == state.NoNode {
		return
	}
	m := wire.Damage{What: wire.DamagedDisk}
	h := wire.Header{Kind: wire.KindRotten, Group: uint32(g.id), Term: g.agree.Term, From: g.e.self().Inc, To: g.agree.Primary.Inc}
	g.e.peer(g.agree.Primary.Node).call(&h, m.Append(nil), nil, nil, callLimit, func(*wire.Frame, *wire.Batch) {}, b)
}
