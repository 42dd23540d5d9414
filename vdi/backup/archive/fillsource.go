package archive

import (
	"context"
	"errors"
	"syscall"

	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
	"github.com/sheepdog-go/sheepdog/vdi/fill"
)

// openWithin is open with a deadline.
func (n *Now) openWithin(ctx context.Context, l Link) (*Image, error) {
	return flow.Bound(ctx, fill.OpenMax, func(ctx context.Context) (*Image, error) { return n.open(ctx, l) })
}

// objectRead is an object of a backup, as in fill.Source.Changes.
type objectRead struct {
	data      []byte
	inherited []bool
}

// source describes a backup for the Filler. With clone, the fill lies on the backup's parent. The
// handle takes the image over, also if there is an error.
func (n *Now) source(ctx context.Context, l Link, im *Image, clone bool) (*fill.Source, *fill.Handle[*Image], error) {
	h := fill.NewHandle(im, func(ctx context.Context) (*Image, error) { return n.open(ctx, l) })
	data, err := im.Data(ctx, clone)
	src := &fill.Source{Name: n.Source, Identity: im.Head.Origin, Options: n.Options, Data: data}
	src.Open.Ciphertext = true
	src.Read = func(ctx context.Context, object uint32) ([]byte, error) {
		r, err := readObject(ctx, h, object, false)
		return r.data, err
	}
	if clone {
		src.Changes = func(ctx context.Context, object uint32) ([]byte, []bool, error) {
			r, err := readObject(ctx, h, object, true)
			return r.data, r.inherited, err
		}
	}
	return src, h, err
}

// readObject reads an object, or only its changes. An I/O error that remains after the backup was
// opened again is that of a bad sector, and not of a drive that has gone.
func readObject(ctx context.Context, h *fill.Handle[*Image], object uint32, changes bool) (objectRead, error) {
	var failed *Image
	for {
		used := make(chan *Image, 1)
		r, err := fill.Use(ctx, h, func(ctx context.Context, im *Image) (r objectRead, err error) {
			if used <- im; changes && im.Inherits() {
				r.data, r.inherited, err = im.Changes(ctx, object)
			} else {
				r.data, err = im.Object(ctx, object)
			}
			if errors.Is(err, backup.ErrDamaged) {
				err = &kindError{err, fill.ErrDamaged}
			}
			return r, err
		})
		if !errors.Is(err, syscall.EIO) || errors.Is(err, fill.ErrDamaged) {
			return r, err
		}
		switch im := <-used; failed {
		case nil:
			failed = im
		case im:
			return r, err
		default:
			return r, &kindError{err, fill.ErrDamaged}
		}
	}
}
