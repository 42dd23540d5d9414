package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/consensus"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/stall"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// movesPeriod is how often disks are looked at: whether one failed, whether groups are to be moved.
const movesPeriod = 500 * time.Millisecond

// moveGroups moves groups to the disks where they should be.
func (ds *disks) moveGroups() {
	for {
		select {
		case <-beat.After(movesPeriod):
		case <-ds.wake:
		case <-ds.life.ctx.Done():
			return
		}
		if ds.Self().Node == state.NoNode || !ds.Map().Formatted() {
			continue
		}
		for _, d := range ds.stores.disks() {
			switch {
			case d.away() || d.hasFailed() || d.returning:
				continue
			case d.closed(): // it is empty, and to be let go
				ds.attempt(d, ds.empty)
			case d.State == DiskRemoving:
				ds.attempt(d, ds.empty)
			case d.State == DiskFilling:
				ds.attempt(d, ds.fill)
			}
			if d.store.Err() == nil {
				ds.engine.DeleteRemoved(d.store)
			}
			if d.usable() {
				if err := ds.stores.tellLate(d); err != nil {
					ds.log.Debug("record this node's incarnation on a drive", "dir", d.Dir, "err", err)
				}
			}
			if d.store.Err() == nil && d.store.Space().NearFull {
				ds.engine.DeleteOld(ds.life.ctx, d.store)
			}
		}
		ds.even()
	}
}

// attempt moves groups to or from a drive, unless that rests after a failure (H5).
func (ds *disks) attempt(d *disk, move func(*disk) error) {
	task := stall.Task{Job: health.DriveMove, Group: health.NoGroup, Part: d.UUID + string(d.State)}
	if board := ds.engine.Board(); board.Ready(task) {
		board.Done(task, stall.OnDrive(move(d), d.Dir))
	}
}

// leaveIfNoDisk gives the node's groups to other nodes when none of its disks works. The node stays
// in the cluster, votes, and exports disks. A missing disk has as long to come back as a node that
// is down. When a disk works again, the node takes groups again.
func (ds *disks) leaveIfNoDisk() {
	disks, m := ds.stores.disks(), ds.Map()
	me := m.Node(ds.Self().Node)
	if len(disks) == 0 || ds.stores.gateway || me == nil {
		return
	}
	works := slices.ContainsFunc(disks, func(d *disk) bool { return d.State != DiskFailed && d.State != DiskMissing })
	missing := slices.ContainsFunc(disks, func(d *disk) bool { return d.State == DiskMissing })
	out := me.Out && !me.Draining // a draining node would keep groups that nobody else can take
	switch {
	case works && !(ds.none && out), !works && out:
		return
	case !works && missing && time.Since(ds.stores.opened) < m.Settings.RebuildAfter:
		return
	case !works && !slices.ContainsFunc(m.Nodes, func(n *state.Node) bool { return n != me && n.VNodes > 0 && !n.Out && !n.Removed }):
		return // raft would refuse it, twice a second
	case works:
		ds.log.Info("this node has a working drive again and accepts data")
	default:
		ds.log.Error("this node has no working drive; rebuilding its data on other nodes", "next", "run `sheep node disk add`")
	}
	res, err := ds.Propose(ds.life.ctx, &state.Command{ID: consensus.NewID(), Time: time.Now(), NodeOut: &state.NodeOut{Node: me.ID, Out: !works}})
	if err == nil {
		err = res.Err()
	}
	if err != nil {
		ds.log.Warn("cannot report the state of this node's drives to the cluster", "err", err,
			"next", "if this repeats, see `sheep status`")
		return
	}
	ds.none = !works
}

// empty moves a disk's groups to the others; when none is left, the disk is let go.
func (ds *disks) empty(d *disk) error {
	s := ds.stores
	to := func(id state.GroupID) []*disk { // its home, or else any other drive that has room
		list := s.candidates(id)
		if i := slices.Index(list, s.chooseHome(id)); i > 0 {
			list[0], list[i] = list[i], list[0]
		}
		return list
	}
	copies := ds.moveAll(ds.life.ctx, ds.engine.GroupsOn(d.store), ds.unchanged(d), to)
	err := cmp.Or(ds.moveShards(ds.life.ctx, d, shardGroups(d.store), ds.unchanged(d), to), copies)
	if ds.life.ctx.Err() != nil || d.store.Err() != nil && !d.closed() {
		return nil
	}
	s.opMu.Lock()
	defer s.opMu.Unlock()
	if d.inDoubt() {
		err = stall.For(health.ForCopies, errInDoubt)
	} else if len(ds.engine.GroupsOn(d.store)) == 0 && d.store.Shards().Seal() {
		if err = ds.letGo(d); err == nil {
			return nil
		}
	}
	s.showStuck(d, err)
	return err
}

// closed says whether letGo has closed a disk's store, and was interrupted then.
func (d *disk) closed() bool {
	return d.State == DiskRemoving && errors.Is(d.store.Err(), objstore.ErrClosed)
}

// showStuck shows why a disk's groups do not move; nil: they do. opMu is held.
func (s *stores) showStuck(d *disk, err error) {
	why := ""
	if err != nil {
		why = err.Error()
	}
	if why == d.stuck {
		return
	}
	now := *d
	now.stuck = why
	s.replace(d, &now)
	if why != "" {
		s.log.Info("some placement groups cannot move between drives yet", "dir", d.Dir, "why", why)
	}
}

// fill moves a new disk's share to it, as far as it has room.
func (ds *disks) fill(d *disk) error {
	s := ds.stores
	var list []state.GroupID
	for _, o := range s.disks() {
		if o == d || !o.usable() {
			continue
		}
		for _, id := range ds.engine.GroupsOn(o.store) {
			if s.chooseHome(id) == d {
				list = append(list, id)
			}
		}
	}
	err := ds.moveAll(ds.life.ctx, list, ds.unchanged(d), func(state.GroupID) []*disk { return []*disk{d} })
	if err == nil {
		err = ds.fillShards(d)
	}
	if err != nil && !errors.Is(err, syscall.ENOSPC) {
		s.opMu.Lock()
		s.showStuck(d, err)
		s.opMu.Unlock()
		return err
	}
	if ds.life.ctx.Err() != nil || d.store.Err() != nil {
		return nil
	}
	s.opMu.Lock()
	defer s.opMu.Unlock()
	if !slices.Contains(s.disks(), d) { // it is to be removed again
		return nil
	}
	now := *d
	now.State, now.stuck = DiskInUse, ""
	if err := s.note(&now); err != nil {
		ds.log.Error("cannot record that a new drive is rebalanced", "dir", d.Dir, "err", err,
			"next", "check the drive of the node's first directory")
		return err
	}
	s.replace(d, &now)
	ds.log.Info("rebalancing to a new drive is complete", "dir", d.Dir, "groups", len(ds.engine.GroupsOn(d.store)))
	return nil
}

// movesMax is how many groups move at once: they share the disks' syncs.
const movesMax = 32

// unchanged makes a function that reports whether a disk still works, and is in the same state.
func (ds *disks) unchanged(d *disk) func() bool {
	return func() bool { return d.store.Err() == nil && slices.Contains(ds.stores.disks(), d) }
}

// moveAll moves groups, movesMax at a time, for as long as they are wanted. The error is the last
// one met; a lack of room counts only if there is no other.
func (ds *disks) moveAll(ctx context.Context, list []state.GroupID, wanted func() bool, to func(state.GroupID) []*disk) error {
	return moveEach(ctx, list, wanted, func(id state.GroupID) error { return ds.move(ctx, id, to(id)) })
}

// moveEach is moveAll for any kind of move.
func moveEach(ctx context.Context, list []state.GroupID, wanted func() bool, move func(state.GroupID) error) error {
	var g errgroup.Group
	g.SetLimit(movesMax)
	var mu sync.Mutex
	var failed error
	for _, id := range list {
		g.Go(func() error {
			if ctx.Err() != nil || !wanted() {
				return nil
			}
			err := move(id)
			mu.Lock()
			defer mu.Unlock()
			if err != nil && (failed == nil || !errors.Is(err, syscall.ENOSPC)) {
				failed = err
			}
			return nil
		})
	}
	g.Wait()
	return failed
}

// move moves one group to the first of the disks that has room for it. If that cannot be now,
// moveGroups tries again.
func (ds *disks) move(ctx context.Context, id state.GroupID, disks []*disk) error {
	err := errLastDisk
	for _, to := range disks {
		if to.returning { // a move would drop the copy that it has brought back
			return replica.ErrBusy
		}
		err = ds.engine.Move(ctx, id, to.store, func() { ds.stores.setHome(id, to.store) })
		if errors.Is(err, replica.ErrBusy) {
			ds.log.Debug("a group cannot be moved now", "group", id, "err", err)
		}
		if !errors.Is(err, syscall.ENOSPC) {
			return err
		}
		err = errNoRoom
	}
	return err
}

var errNoRoom = fmt.Errorf("the other drives have reached the fill limit: %w", syscall.ENOSPC)
