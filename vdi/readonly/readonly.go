// Package readonly is an NBD backend with one read-only export, such as a backup or a VDI on the
// drives of stopped nodes.
package readonly

import (
	"context"
	"fmt"
	"io/fs"

	"github.com/sheepdog-go/sheepdog/nbd"
)

// Handler starts a read or a block status request of one connection. It is called for one request
// at a time, must not block, and sees to it that the request's Done is called.
type Handler func(*nbd.Request)

// New returns a backend whose export has a name, and is also the default export. connect is called
// for each connection.
func New(name, description string, size uint64, connect func(context.Context) Handler) nbd.Backend {
	info := nbd.ExportInfo{Name: name, Description: description, Size: size, ReadOnly: true, MultiConn: true, BlockStatus: true}
	return &backend{info, connect}
}

type backend struct {
	info    nbd.ExportInfo
	connect func(context.Context) Handler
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
	return device{b.connect(ctx)}, info, nil
}

type device struct{ handle Handler }

func (d device) Submit(r *nbd.Request) {
	if r.Op == nbd.OpRead || r.Op == nbd.OpBlockStatus {
		d.handle(r)
	} else { // a flush: the server refuses all changes
		r.Done(nil)
	}
}

func (device) Push()        {}
func (device) Close() error { return nil }
