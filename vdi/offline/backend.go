package offline

import (
	"context"
	"fmt"
	"io/fs"

	"github.com/sheepdog-go/sheepdog/nbd"
)

// Backend serves an image over NBD, read-only, under a name and as the default export. Missing data
// gives EIO, unless the image was opened with Options.Holes. failed, if not nil, is told why each
// read fails; it may be called concurrently.
func Backend(im *Image, name, description string, failed func(error)) nbd.Backend {
	return &backend{im, failed, nbd.ExportInfo{Name: name, Description: description, Size: uint64(im.Size()), ReadOnly: true, MultiConn: true, BlockStatus: true}}
}

type backend struct {
	im     *Image
	failed func(error)
	info   nbd.ExportInfo
}

func (b *backend) List(context.Context) ([]nbd.ExportInfo, error) {
	return []nbd.ExportInfo{b.info}, nil
}

func (b *backend) Info(_ context.Context, name string) (nbd.ExportInfo, error) {
	if name != "" && name != b.info.Name {
		return nbd.ExportInfo{}, fmt.Errorf("export %q: this server has only %q: %w", name, b.info.Name, fs.ErrNotExist)
	}
	return b.info, nil
}

func (b *backend) Open(ctx context.Context, name string) (nbd.Device, nbd.ExportInfo, error) {
	info, err := b.Info(ctx, name)
	if err != nil {
		return nil, info, err
	}
	return &device{b, make(chan struct{}, requestsMax)}, info, nil
}

const (
	// requestsMax bounds the requests of one connection that wait for the drives.
	requestsMax = 16
	// statusBytesMax bounds the work for one block status request. The client asks for the rest.
	statusBytesMax = 1 << 30
)

type device struct {
	*backend
	turns chan struct{}
}

// Submit does not wait. The server bounds the requests that are under way.
func (d *device) Submit(r *nbd.Request) {
	go func() {
		d.turns <- struct{}{}
		err := d.do(r)
		<-d.turns
		if err != nil && d.failed != nil {
			d.failed(err)
		}
		r.Done(err)
	}()
}

func (d *device) do(r *nbd.Request) (err error) {
	switch r.Op {
	case nbd.OpRead:
		_, err = d.im.ReadAt(r.Data, int64(r.Offset))
	case nbd.OpBlockStatus:
		d.status(r)
	}
	return err // there is nothing to flush, and the server refuses writes
}

// status answers for base:allocation, the export's only context. Missing data counts as data, so
// that a client which skips holes reads it and gets the error.
func (d *device) status(r *nbd.Request) {
	for e := range d.im.Extents(int64(r.Offset), int64(min(r.Length, statusBytesMax))) {
		var flags uint64
		if e.Zero {
			flags = nbd.StateHole | nbd.StateZero
		}
		if !r.AddExtent(0, uint64(e.Length), flags) {
			return
		}
	}
}

func (d *device) Push()        {}
func (d *device) Close() error { return nil }
