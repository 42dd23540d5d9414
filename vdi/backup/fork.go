package backup

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// After a rollback, a snapshot no longer descends from the one that a copy has:
//
//	fork ◀── base            the copy has base
//	  ▲
//	  └───── snapshot
//
// The two can differ only in blocks that either of them changed since the fork. So the stream holds
// those blocks, as the snapshot has them.

// OpenAgainst is OpenSince for a base that need only have an ancestor in common with snap.
func OpenAgainst(ctx context.Context, c *client.Client, snap, base *state.VDI) (*Source, error) {
	return openSince(ctx, &Source{client: c, forks: true}, snap, base)
}

// fork finds the part of the snapshot's chain that the base shares, or returns -1.
func (s *Source) fork(m *state.Map, chain []state.VidGen) int {
	others := m.Chain(s.base.Vid())
	at := slices.IndexFunc(chain, func(a state.VidGen) bool { return slices.Contains(others, a) })
	if at >= 0 {
		s.changes.undone = &changes{d: s.base, clean: chain[at:]}
	}
	return at
}

// Related reports whether two snapshots have an ancestor in common, as OpenAgainst needs.
func Related(m *state.Map, a, b *state.VDI) bool {
	x, y := m.Chain(a.Vid), m.Chain(b.Vid)
	return len(x) > 0 && len(y) > 0 && x[len(x)-1] == y[len(y)-1]
}

// objectsIn is how many objects a VDI of this size has.
func objectsIn(size uint64) uint64 { return (size + client.ObjectSize - 1) / client.ObjectSize }

// acrossFork is each for changes that have c.undone.
func (c *changes) acrossFork(ctx context.Context, from uint64, f func(index uint32, runs []run) bool) error {
	// Beyond the base's end the copy has zeros, whatever the fork had there. edge is the object in
	// which that begins.
	edge, end := objectsIn(c.d.Size()), c.undone.d.Size()
	if end < c.d.Size() {
		edge = end / client.ObjectSize
	}
	own, undone := c.cursor(ctx, from, edge+1), c.undone.cursor(ctx, from, edge+1)
	defer own.stop()
	defer undone.stop()
	for index := from; index <= edge; index++ {
		if err := errors.Join(own.err, undone.err); err != nil {
			return err
		}
		index = min(own.at(), undone.at(), edge)
		runs, more := own.take(index), undone.take(index)
		if first := uint16(end % client.ObjectSize / client.BlockSize); index == edge && end < c.d.Size() {
			more = append(more, run{first: first, blocks: blocksPerObject - first})
		}
		var err error
		if more != nil {
			runs, err = c.contents(ctx, uint32(index), slices.Concat(runs, more))
		}
		if err != nil || len(runs) > 0 && !f(uint32(index), runs) {
			return err
		}
	}
	return (&changes{d: c.d}).each(ctx, max(from, edge+1), f)
}

// contents returns runs of data and zeros that cover the wanted blocks of an object. The wanted
// runs may overlap, and may reach beyond the VDI's end.
func (c *changes) contents(ctx context.Context, index uint32, wanted []run) (runs []run, err error) {
	var want, filled [blocksPerObject]bool
	mark := func(set []bool, runs []run) {
		for _, r := range runs {
			for b := range r.blocks {
				set[r.first+b] = true
			}
		}
	}
	mark(want[:], wanted)
	begin := uint64(index) * client.ObjectSize
	err = (&changes{d: c.d}).in(ctx, begin, min(begin+client.ObjectSize, c.d.Size()), func(_ uint32, found []run) bool {
		mark(filled[:], found)
		return false
	})
	if err != nil {
		return nil, fmt.Errorf("map object %d of %s: %w", index, c.d.Name(), err)
	}
	for b := range blocksIn(c.d.Size(), index) {
		if want[b] {
			runs = appendRun(runs, run{uint16(b), 1, filled[b]})
		}
	}
	return runs, nil
}

// cursor steps through the changed objects of a range.
type cursor struct {
	index uint32
	runs  []run
	ok    bool // false at the end
	err   error

	next func() (uint32, []run, bool)
	stop func()
}

func (c *changes) cursor(ctx context.Context, from, until uint64) *cursor {
	k := new(cursor)
	k.next, k.stop = iter.Pull2(func(yield func(uint32, []run) bool) {
		k.err = c.in(ctx, from*client.ObjectSize, min(until*client.ObjectSize, c.d.Size()), yield)
	})
	k.index, k.runs, k.ok = k.next()
	return k
}

// at is the cursor's object, or a number beyond all objects.
func (k *cursor) at() uint64 {
	if !k.ok {
		return allObjects
	}
	return uint64(k.index)
}

// take returns the runs of an object and steps on, if the cursor is at that object.
func (k *cursor) take(index uint64) []run {
	if k.at() != index {
		return nil
	}
	runs := k.runs
	k.index, k.runs, k.ok = k.next()
	return runs
}
