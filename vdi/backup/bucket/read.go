package bucket

import (
	"context"
	"errors"
	"io"
	"iter"
	"maps"
	"slices"

	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// ErrRemoved means that a run removed a point while it was being read.
var ErrRemoved = errors.New("a run has removed this backup")

// Confirm returns ErrRemoved if a point has been deleted since the archive was loaded.
func (b *Bucket) Confirm(ctx context.Context, p *Point) error {
	if b.removed(ctx, p, errMissing) {
		return ErrRemoved
	}
	return nil
}

// Stream writes the backup stream of a point.
func (b *Bucket) Stream(ctx context.Context, w io.Writer, p *Point) error {
	x, err := b.openIndex(ctx, p)
	if err == nil {
		err = backup.Assemble(ctx, w, p.Head, x.objects(ctx), x)
	}
	return b.noteDamage(ctx, p, err)
}

// Layer gives random access to a point.
func (b *Bucket) Layer(ctx context.Context, p *Point) (backup.Layer, error) {
	x, err := b.openIndex(ctx, p)
	return backup.Layer{Head: p.Head, Records: watched{x, p}}, b.noteDamage(ctx, p, err)
}

// watched is the index of a point. It records the damage that reads run into.
type watched struct {
	x *index
	p *Point
}

func (w watched) Holds(ctx context.Context, object uint32) (bool, error) {
	holds, err := w.x.Holds(ctx, object)
	return holds, w.x.b.noteDamage(ctx, w.p, err)
}

func (w watched) Load(ctx context.Context, object uint32) ([][]byte, error) {
	bodies, err := w.x.Load(ctx, object)
	return bodies, w.x.b.noteDamage(ctx, w.p, err)
}

// objects yields the objects that have records, in order.
func (x *index) objects(ctx context.Context) iter.Seq2[uint32, error] {
	return func(yield func(uint32, error) bool) {
		for _, number := range slices.Sorted(maps.Keys(x.pages)) {
			p, err := x.page(ctx, number)
			if err != nil {
				yield(0, err)
				return
			}
			for _, object := range slices.Sorted(maps.Keys(p)) {
				if !yield(object, nil) {
					return
				}
			}
		}
	}
}

// Holds implements backup.Records.
func (x *index) Holds(ctx context.Context, object uint32) (bool, error) {
	refs, err := x.records(ctx, object)
	return len(refs) > 0, err
}

// Load implements backup.Records.
func (x *index) Load(ctx context.Context, object uint32) ([][]byte, error) {
	refs, err := x.records(ctx, object)
	if err != nil {
		return nil, err
	}
	bodies := make([][]byte, len(refs))
	err = forEach(ctx, refs, func(ctx context.Context, r ref) (err error) {
		bodies[slices.Index(refs, r)], err = x.b.fetch(ctx, r)
		return err
	})
	slices.Reverse(bodies)
	return bodies, err
}
