package replica

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/shard"
	"github.com/sheepdog-go/sheepdog/objstore/stripe"
)

// This file is a node's part as a holder of shards (docs/design/erasure.md). A holder decides
// nothing: it stores, lists and deletes shards on the orders of a group's primary. Only the shards
// of a removed pool go without an order. A shard may lie on any drive of the node.

// orderWait is how long a holder waits for its map to reach the primary's.
const orderWait = 2 * time.Second

// shardWork is the engine's state for shards.
type shardWork struct {
	locks   sync.Map            // state.GroupID → chan struct{}; see lockShards
	putRoom *semaphore.Weighted // bytes of shards that arrived and are not written yet
	notices notices

	rebuildRoom *semaphore.Weighted // bytes of the shards that are being rebuilt or moved
	rebuilders  atomic.Int32
}

// startShards starts the goroutines for shards.
func (e *Engine) startShards() {
	e.shards.putRoom = semaphore.NewWeighted(e.cfg.BacklogBytesMax)
	e.shards.rebuildRoom = semaphore.NewWeighted(e.cfg.BacklogBytesMax)
	e.wg.Go(e.surveyShards)
	e.wg.Go(e.sendNotices)
	e.wg.Go(e.scrubShards)
}

// lockShards orders lists, deletions, rebuilds and moves of a group's shards on this node. So a
// list never shows a shard that an earlier order is about to delete (E6).
func (e *Engine) lockShards(id state.GroupID) (unlock func()) {
	v, ok := e.shards.locks.Load(id)
	if !ok {
		v, _ = e.shards.locks.LoadOrStore(id, make(chan struct{}, 1))
	}
	lock := v.(chan struct{})
	lock <- struct{}{}
	return func() { <-lock }
}

// workingStores lists the node's drives that have not failed.
func (e *Engine) workingStores() []*objstore.Store {
	if e.cfg.Stores == nil {
		return nil
	}
	return slices.DeleteFunc(e.cfg.Stores(), func(s *objstore.Store) bool { return s.Err() != nil })
}

// storesWithShards lists the working drives that have shards of a group.
func (e *Engine) storesWithShards(group uint32) []*objstore.Store {
	return slices.DeleteFunc(e.workingStores(), func(s *objstore.Store) bool { return s.Shards().GroupBytes(group) == 0 })
}

// tryShard reads a range of a local shard if that needs no drive.
func (e *Engine) tryShard(id shard.ID, p []byte, off int) bool {
	return slices.ContainsFunc(e.workingStores(), func(s *objstore.Store) bool { return s.Shards().TryRead(id, p, int64(off)) == nil })
}

// onShard calls use for the drive that has a shard. It reports a corrupt shard to the primary.
func (e *Engine) onShard(id shard.ID, use func(*shard.Dir) error) error {
	missing := fmt.Errorf("shard %v: %w", id, shard.ErrMissing)
	result := missing
	for range 2 { // a shard that moves between drives may evade one pass
		for _, s := range e.storesWithShards(id.Group) {
			err := use(s.Shards())
			if err == nil {
				return nil
			}
			if errors.Is(err, shard.ErrCorrupt) && s.Shards().MarkCorrupt(id) {
				e.Stats.ShardsCorrupt.Add(1)
				e.log.sparsely("a shard is corrupt; rebuilding it", e.self().Node, state.GroupID(id.Group), err)
				e.shards.notices.add(state.GroupID(id.Group))
			}
			if !errors.Is(err, shard.ErrMissing) {
				result = err
			}
		}
		if result != missing {
			break
		}
	}
	return result
}

// readLocalShard is readShard for this node. done gets a buffer, which it may retain.
func (e *Engine) readLocalShard(id shard.ID, off, n int, b *wire.Batch, done func(*wire.Buf, error, *wire.Batch)) {
	if err := id.CheckRange(int64(off), n); err != nil {
		done(nil, err, b)
		return
	}
	buf := wire.GetBuf(n)
	if e.tryShard(id, buf.B, off) {
		done(buf, nil, b)
		buf.Release()
		return
	}
	e.wg.Go(func() {
		defer buf.Release()
		var b wire.Batch
		done(buf, e.onShard(id, func(d *shard.Dir) error { return d.Read(id, buf.B, int64(off)) }), &b)
		b.End()
	})
}

// shardFrame takes the messages about shards.
func (e *Engine) shardFrame(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	switch {
	case e.agreed().Index == 0: // the drives may not be open yet
		e.answer(c, f, wire.StatusBehind, nil, b)
	case f.Kind == wire.KindShardRead:
		e.answerShardRead(c, f, b)
	case f.Kind == wire.KindShardNotice:
		e.answerNotice(c, f, b)
	default:
		e.answerOrder(c, f, b)
	}
}

// answerShardRead needs no term: a name always stands for the same bytes (E1).
func (e *Engine) answerShardRead(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	var m wire.ShardRead
	if err := m.Parse(f.Meta); err != nil {
		e.refuse(c, f, wire.StatusInvalid, err, b)
		return
	}
	h := wire.Header{Kind: f.Kind | wire.KindAnswer, ID: f.ID, Group: f.Group}
	e.readLocalShard(idOnWire(f.Group, m.Shard), int(m.Off), int(m.Len), b, func(buf *wire.Buf, err error, b *wire.Batch) {
		if h.Status = shardStatus(err); err != nil {
			c.Send(&h, []byte(err.Error()), nil, nil)
		} else {
			c.Send(&h, nil, buf.B, buf)
		}
		b.Flush(c)
	})
}

// answerOrder has a goroutine obey an order, since that waits for drives.
func (e *Engine) answerOrder(c *wire.Conn, f *wire.Frame, b *wire.Batch) {
	var m wire.ShardOrder
	if err := m.Parse(f.Meta); err != nil {
		e.refuse(c, f, wire.StatusInvalid, err, b)
		return
	}
	cost := min(2*int64(len(f.Data)), e.cfg.BacklogBytesMax) // the frame, and the file's contents
	if !e.shards.putRoom.TryAcquire(cost) {
		e.answer(c, f, wire.StatusBusy, nil, b)
		return
	}
	held := f.Hold()
	e.wg.Go(func() {
		defer e.shards.putRoom.Release(cost)
		defer held.Release()
		status, meta := e.obey(&held.Header, &m, held.Data)
		var b wire.Batch
		e.answer(c, held, status, meta, &b)
		b.End()
	})
}

// obey carries out an order of a group's primary, which may be this node.
func (e *Engine) obey(h *wire.Header, m *wire.ShardOrder, data []byte) (wire.Status, []byte) {
	ctx, cancel := context.WithTimeout(e.ctx, orderWait)
	defer cancel()
	if e.waitApplied(ctx, m.Index) != nil || e.agreed().Group(state.GroupID(h.Group)) == nil {
		return wire.StatusBehind, nil
	}
	ids := make([]shard.ID, len(m.Shards))
	for i, s := range m.Shards {
		ids[i] = idOnWire(h.Group, s)
	}
	// New shards and verifications need no order among the others.
	if h.Kind != wire.KindShardVerify && (h.Kind != wire.KindShardPut || h.Flags&wire.FlagRebuilt != 0) {
		defer e.lockShards(state.GroupID(h.Group))()
	}
	if status := e.admitOrder(h, m, ids); status != wire.StatusOK {
		return status, nil
	}
	var meta []byte
	var err error
	switch {
	case h.Kind == wire.KindShardList:
		meta, err = e.listShards(h.Group)
	case h.Kind == wire.KindShardDelete:
		err = e.deleteShards(h.Group, ids, nil)
	case len(ids) != 1:
		err = fmt.Errorf("%v names %d shards: %w", h.Kind, len(ids), fs.ErrInvalid)
	case h.Kind == wire.KindShardVerify:
		err = e.verifyShard(ids[0], m.Hash)
	case stripe.Hash(data) != m.Hash:
		err = fmt.Errorf("shard %v was damaged on its way: %w", ids[0], fs.ErrInvalid)
	default:
		err = e.storeShard(ids[0], data, h.Flags)
	}
	if err != nil {
		return shardStatus(err), []byte(err.Error())
	}
	return wire.StatusOK, meta
}

// admitOrder accepts an order only from the primary that this node's map names, and only for the
// holders that it names. The map is at least as new as the sender's.
func (e *Engine) admitOrder(h *wire.Header, m *wire.ShardOrder, ids []shard.ID) wire.Status {
	sg, self := e.agreed().Group(state.GroupID(h.Group)), e.self()
	switch {
	case sg == nil:
		return wire.StatusBehind
	case h.To != self.Inc:
		return wire.StatusWrongInc
	case h.From != sg.Primary.Inc || h.Term < sg.Granted || h.Term > sg.Term:
		return wire.StatusOldTerm
	case m.HoldersAt != sg.HoldersAt: // the shard may be needed here again (E6)
		return wire.StatusOldTerm
	case slices.ContainsFunc(ids, func(id shard.ID) bool { return id.Term > h.Term }): // E4
		return wire.StatusOldTerm
	case h.Kind == wire.KindShardPut && !sg.HoldsShards(self.Node):
		return wire.StatusInvalid
	}
	return wire.StatusOK
}

// listShards lists a group's shards on all drives. An interrupted move may have left two copies of
// a shard; it is corrupt only if both are.
func (e *Engine) listShards(group uint32) ([]byte, error) {
	corrupt := map[shard.ID]bool{}
	for _, s := range e.storesWithShards(group) {
		entries, err := s.Shards().List(group)
		if err != nil {
			return nil, err
		}
		for _, x := range entries {
			was, seen := corrupt[x.ID]
			corrupt[x.ID] = x.Corrupt && (was || !seen)
		}
	}
	var meta []byte
	for id, bad := range corrupt {
		s := wireShard(id)
		s.Corrupt = bad
		meta = s.Append(meta)
	}
	return meta, nil
}

// deleteShards deletes shards on all drives but one, which may be nil.
func (e *Engine) deleteShards(group uint32, ids []shard.ID, except *objstore.Store) (err error) {
	for _, s := range e.storesWithShards(group) {
		if s != except {
			err = errors.Join(err, s.Shards().Delete(group, ids))
		}
	}
	return err
}

// verifyShard reads a shard from the drive, and compares it with the hash in its stripe's record.
func (e *Engine) verifyShard(id shard.ID, hash uint64) error {
	e.Stats.ShardsVerified.Add(1)
	return e.onShard(id, func(d *shard.Dir) error {
		data, err := d.ReadWhole(id)
		switch {
		case err != nil:
			return err
		case stripe.Hash(data) != hash:
			return fmt.Errorf("shard %v does not have the hash in its record: %w", id, shard.ErrCorrupt)
		}
		d.MarkGood(id) // an earlier read error may have been transient
		return nil
	})
}

// storeShard writes a shard durably to the first drive that has room for it.
func (e *Engine) storeShard(id shard.ID, data []byte, flags uint8) error {
	err := errors.New("the node has no working drive for the group")
	for _, s := range e.drivesForShards(state.GroupID(id.Group)) {
		if flags&wire.FlagRebuilt == 0 {
			err = putNewShard(s, id, data)
		} else {
			err = e.putRebuiltShard(s, id, data, flags&wire.FlagUrgent != 0)
		}
		if !isNoSpace(err) && !errors.Is(err, shard.ErrSealed) {
			break
		}
	}
	return err
}

// putNewShard may use half of the RoomMargin, because encoding frees more than it takes.
func putNewShard(s *objstore.Store, id shard.ID, data []byte) error {
	if sp := s.Space(); sp.Free-int64(len(data)) < RoomMargin/2 || sp.InodesFree == 0 {
		return fmt.Errorf("the drive is full: %w", syscall.ENOSPC)
	}
	return s.Shards().Put(id, data)
}

// putRebuiltShard stops at the fill limit (R33). The group's shards are locked.
func (e *Engine) putRebuiltShard(s *objstore.Store, id shard.ID, data []byte, urgent bool) error {
	room := e.claimRoom(s, int64(len(data)), urgent)
	if room == nil {
		return errFillLimit
	}
	defer room.release()
	if err := s.Shards().Replace(id, data); err != nil {
		return err
	}
	return e.deleteShards(id.Group, []shard.ID{id}, s)
}

// drivesForShards orders the drives of a group's class: first those that have its shards, then its
// home, then the emptiest. A node without a drive of that class offers the group's home.
func (e *Engine) drivesForShards(id state.GroupID) []*objstore.Store {
	home := e.cfg.Store(id)
	var drives []*objstore.Store
	if e.cfg.Drives != nil {
		drives = e.cfg.Drives(id)
	}
	if len(drives) == 0 && home != nil {
		return []*objstore.Store{home}
	}
	var with, without []*objstore.Store
	for _, s := range e.emptiestFirst(drives, home, 0) {
		if s.Shards().GroupBytes(uint32(id)) > 0 {
			with = append(with, s)
		} else {
			without = append(without, s)
		}
	}
	return append(with, without...)
}

// MoveShards moves a group's shards from one drive of this node to another, as far as the fill
// limit allows (R33). They stay readable meanwhile.
func (e *Engine) MoveShards(ctx context.Context, id state.GroupID, from, to *objstore.Store) error {
	if from == to {
		return nil
	}
	room := e.claimRoom(to, from.Shards().GroupBytes(uint32(id)), false)
	if room == nil {
		return fmt.Errorf("move the shards of group %d: %w", id, errFillLimit)
	}
	defer room.release()
	list, err := from.Shards().List(uint32(id))
	for i := 0; i < len(list) && err == nil; i++ {
		if err = errors.Join(room.use(int(list[i].Size)), e.payCopy(ctx, int(list[i].Size))); err == nil {
			err = e.moveShard(ctx, list[i].ID, from, to)
		}
	}
	if err != nil {
		return fmt.Errorf("move the shards of group %d: %w", id, err)
	}
	return nil
}

func (e *Engine) moveShard(ctx context.Context, id shard.ID, from, to *objstore.Store) error {
	cost := min(2*int64(id.Size), e.cfg.BacklogBytesMax)
	if err := e.shards.rebuildRoom.Acquire(ctx, cost); err != nil {
		return err
	}
	defer e.shards.rebuildRoom.Release(cost)
	defer e.lockShards(state.GroupID(id.Group))()
	return from.Shards().MoveTo(to.Shards(), id)
}

// deleteShardsOf deletes all shards of the groups for which gone is true.
func (e *Engine) deleteShardsOf(gone func(state.GroupID) bool) {
	for _, s := range e.workingStores() {
		for id := range s.Shards().Usage() {
			if !gone(state.GroupID(id)) {
				continue
			}
			if err := s.Shards().DeleteGroup(id); err != nil {
				e.log.sparsely("cannot delete the shards of a group that no longer exists", e.self().Node, state.GroupID(id), err)
			}
		}
	}
}

// shardHoldings lists the shards on this node's drives, by group.
func (e *Engine) shardHoldings() (list []Holding) {
	for _, s := range e.workingStores() {
		usage := s.Shards().Usage()
		for _, id := range slices.Sorted(maps.Keys(usage)) {
			list = append(list, Holding{Group: state.GroupID(id), Store: s, Bytes: usage[id], Shards: true})
		}
	}
	return list
}
