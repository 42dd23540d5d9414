package backup

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// lookObjects is how many objects that hold something are looked into with one question.
const lookObjects = 256

// changes are the blocks of a disk that changed since a snapshot. The cluster knows whose each
// block is, so no data is read to find them:
//
//	the disk's chain, newest first:   tuesday ─▶ (deleted) ─▶ monday ─▶ sunday
//	blocks that belong to              changed since monday    └─── clean ───┘
type changes struct {
	d *client.Disk
	// clean is whose blocks are as they were. Empty: there is no such snapshot, and what holds
	// bytes counts as changed.
	clean []state.VidGen
	// undone, if not nil, are the changes of a base that a rollback has left behind (fork.go).
	undone *changes
}

// each calls f for every object from this one on that has changes, in their order, until f says no.
func (c *changes) each(ctx context.Context, from uint64, f func(index uint32, runs []run) (more bool)) error {
	if c.undone != nil {
		return c.acrossFork(ctx, from, f)
	}
	return c.in(ctx, from*client.ObjectSize, c.d.Size(), f)
}

// in is each for a part of the disk. It begins with a whole object and ends with one, or with the
// disk.
func (c *changes) in(ctx context.Context, at, until uint64, f func(index uint32, runs []run) (more bool)) error {
	op := &client.Op{Kind: wire.KindExtents, Objects: lookObjects}
	if len(c.clean) > 0 {
		op.Since = c.clean[0]
	}
	for at < until {
		op.Off, op.Len = at, until-at
		if err := do(ctx, c.d, op); err != nil {
			return err
		}
		end := op.Off + op.Len
		if !c.inObjects(at, end, op.Extents, f) {
			return nil
		}
		at = end
	}
	return ctx.Err()
}

// inObjects divides what one question found among the objects.
func (c *changes) inObjects(at, end uint64, list []wire.Extent, f func(index uint32, runs []run) (more bool)) bool {
	var runs []run
	for at < end {
		// Where a primary said less than it was asked, all the rest may have changed.
		e := wire.Extent{Blocks: blocksPerObject, State: uint8(objstore.Bad)}
		if len(list) > 0 {
			e, list = list[0], list[1:]
		}
		stop := min(at+uint64(e.Blocks)*client.BlockSize, end)
		is, data := c.changed(e)
		for at < stop {
			index := uint32(at / client.ObjectSize)
			next := min(stop, uint64(index+1)*client.ObjectSize)
			if is {
				first := uint16(at % client.ObjectSize / client.BlockSize)
				runs = appendRun(runs, run{first, uint16((next - at + client.BlockSize - 1) / client.BlockSize), data})
			}
			at = next
			if (at%client.ObjectSize == 0 || at == c.d.Size()) && len(runs) > 0 {
				if !f(index, runs) {
					return false
				}
				runs = nil
			}
		}
	}
	return true
}

// appendRun joins neighbours that are alike.
func appendRun(runs []run, r run) []run {
	if n := len(runs); n > 0 && runs[n-1].data == r.data && runs[n-1].first+runs[n-1].blocks == r.first {
		runs[n-1].blocks += r.blocks
		return runs
	}
	return append(runs, r)
}

// changed says whether blocks changed, and whether they hold data.
func (c *changes) changed(e wire.Extent) (is, data bool) {
	hole := client.Hole(e)
	switch {
	case len(c.clean) == 0:
		return !hole, true
	case objstore.State(e.State) == objstore.Absent: // in all of the chain, so it was then
		return false, false
	}
	return !slices.ContainsFunc(c.clean, func(v state.VidGen) bool { return v.Vid == e.Vid }), !hole
}

// do has operations done on a disk, all at once, and returns the first error. It does not wait for
// them when ctx ends: their memory is not to be used again then.
func do(ctx context.Context, d *client.Disk, ops ...*client.Op) error {
	var gone atomic.Bool
	var left atomic.Int64
	left.Store(int64(len(ops)))
	done := make(chan struct{})
	if len(ops) == 0 {
		return nil
	}
	var b wire.Batch
	for _, op := range ops {
		op.Gone, op.Bulk = &gone, true
		op.Done = func(*client.Op, *wire.Batch) {
			if left.Add(-1) == 0 {
				close(done)
			}
		}
		d.Submit(op, &b)
	}
	b.End()
	select {
	case <-done:
	case <-ctx.Done():
		gone.Store(true)
		return context.Cause(ctx)
	}
	for _, op := range ops {
		if op.Err != nil {
			return op.Err
		}
	}
	return nil
}
