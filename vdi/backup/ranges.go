package backup

import (
	"context"
	"errors"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// ChangedRanges calls f, in order, for the ranges of the snapshot d that changed since the snapshot
// base. Without a base it reports the ranges that hold data. It begins at the offset from, reads no
// data, and ends with the first error of f. If d does not descend from base, the error is
// ErrUnrelated. The caller keeps base open, so that it is not collected.
//
// If base was altered (state.IsAltered), the caller's copy of it may differ anywhere. All of d
// counts as changed then.
func ChangedRanges(ctx context.Context, m *state.Map, d, base *client.Disk, from uint64, f func(offset, length uint64) error) error {
	if base != nil && from < d.Size() {
		v, b := m.VDI(d.Vid()), m.VDI(base.Vid())
		if v != nil && b != nil && descends(m, v, b) && state.IsAltered(m.OriginOf(b)) {
			return f(from, d.Size()-from)
		}
	}
	return WrittenRanges(ctx, m, d, base, from, f)
}

// WrittenRanges is ChangedRanges for a caller that compares with base as it is now.
func WrittenRanges(ctx context.Context, m *state.Map, d, base *client.Disk, from uint64, f func(offset, length uint64) error) error {
	c := changes{d: d}
	if base != nil {
		v, b := m.VDI(d.Vid()), m.VDI(base.Vid())
		if v == nil || b == nil || !descends(m, v, b) {
			return ErrUnrelated
		}
		c.clean = m.Chain(b.Vid)
	}
	var failed error
	err := c.each(ctx, from/client.ObjectSize, func(index uint32, runs []run) bool {
		for _, r := range runs {
			start := uint64(index)*client.ObjectSize + uint64(r.first)*client.BlockSize
			end := min(start+uint64(r.blocks)*client.BlockSize, d.Size())
			if start = max(start, from); start < end && failed == nil {
				failed = f(start, end-start)
			}
		}
		return failed == nil
	})
	return errors.Join(failed, err)
}
