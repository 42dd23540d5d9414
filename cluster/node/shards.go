package node

import (
	"context"
	"errors"
	"maps"
	"slices"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// A group's shards may lie on any drive of their holder, and need not be where the node keeps its
// copy of the group. They move by themselves, one file at a time.

// shardGroups lists the groups that have shards on a drive.
func shardGroups(s *objstore.Store) (list []state.GroupID) {
	for _, id := range slices.Sorted(maps.Keys(s.Shards().Usage())) {
		list = append(list, state.GroupID(id))
	}
	return list
}

// moveShards moves the shards of groups off a drive for as long as that is wanted, each group's to
// the first of its drives that has room. The error is as that of moveAll.
func (ds *disks) moveShards(ctx context.Context, from *disk, list []state.GroupID, wanted func() bool, to func(state.GroupID) []*disk) error {
	return moveEach(ctx, list, wanted, func(id state.GroupID) error {
		err := errLastDisk
		for _, d := range to(id) {
			if err = ds.engine.Holder().Move(ctx, id, from.store, d.store); !errors.Is(err, syscall.ENOSPC) {
				return err
			}
			err = errNoRoom
		}
		return err
	})
}

// fillShards moves a new drive's share of the shards to it, as far as it has room.
func (ds *disks) fillShards(d *disk) error {
	for _, from := range ds.stores.disks() {
		if from == d || !from.usable() {
			continue
		}
		list := slices.DeleteFunc(shardGroups(from.store), func(id state.GroupID) bool { return ds.stores.chooseHome(id) != d })
		err := ds.moveShards(ds.life.ctx, from, list, ds.unchanged(d), func(state.GroupID) []*disk { return []*disk{d} })
		if err != nil {
			return err
		}
	}
	return nil
}

// gather moves all that the node has of a group to one drive: its copy, and its shards.
func (ds *disks) gather(ctx context.Context, id state.GroupID, to *disk) error {
	disks := slices.DeleteFunc(slices.Clone(ds.stores.disks()), func(d *disk) bool { return !d.usable() })
	hasShards := func(d *disk) bool { return d.store.Shards().GroupBytes(uint32(id)) > 0 }
	hasCopy := func(d *disk) bool { return d.store.Holds(objstore.GroupID(id)) }
	var err error
	if slices.ContainsFunc(disks, hasCopy) || !slices.ContainsFunc(disks, hasShards) {
		err = ds.move(ctx, id, []*disk{to})
	}
	for _, from := range disks {
		if err == nil && hasShards(from) {
			err = ds.engine.Holder().Move(ctx, id, from.store, to.store)
		}
	}
	return err
}
