// Package export serves a backup as a read-only NBD export.
//
// A read loads whole objects of 4 MiB, verifies their checksums and caches them. Sequential reads
// load the next objects ahead. Damage is an I/O error and never reads as zeros.
//
// Each request runs on a goroutine of its own, so the server's limit on requests bounds them. At
// most loadsMax objects are loaded at a time.
package export

import (
	"context"
	"fmt"
	"io/fs"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// statusObjectsMax bounds the work for one block status request. The client asks for the rest.
const statusObjectsMax = 1024

// Backend is an nbd.Backend with one export, which is also the default export.
type Backend struct {
	image *backup.Image
	info  nbd.ExportInfo
	cache *cache
}

// New exports an image under a name. cipher decrypts an encrypted VDI, and is nil for others. The
// caller must call Close after the server has shut down, and before it closes the image.
func New(image *backup.Image, name string, cipher client.Cipher) (*Backend, error) {
	h := image.Head
	if (h.Encryption != nil) != (cipher != nil) {
		return nil, fmt.Errorf("export %s: an encrypted VDI needs its key, and no other VDI takes one", h.Disk)
	}
	info := nbd.ExportInfo{Name: name, Description: "backup of " + h.Name(), Size: h.Size, ReadOnly: true, MultiConn: true, BlockStatus: true}
	return &Backend{image: image, info: info, cache: newCache(image, cipher)}, nil
}

// Close stops reading ahead.
func (b *Backend) Close() { b.cache.close() }

// Damage returns the first damage that a read has run into, or nil.
func (b *Backend) Damage() error {
	b.cache.mu.Lock()
	defer b.cache.mu.Unlock()
	return b.cache.damage
}

func (b *Backend) List(context.Context) ([]nbd.ExportInfo, error) {
	return []nbd.ExportInfo{b.info}, nil
}

func (b *Backend) Info(_ context.Context, name string) (nbd.ExportInfo, error) {
	if name != "" && name != b.info.Name {
		return nbd.ExportInfo{}, fmt.Errorf("the only export is %s: %w", b.info.Name, fs.ErrNotExist)
	}
	return b.info, nil
}

func (b *Backend) Open(ctx context.Context, name string) (nbd.Device, nbd.ExportInfo, error) {
	info, err := b.Info(ctx, name)
	if err != nil {
		return nil, info, err
	}
	return &device{Backend: b, ctx: ctx}, info, nil
}

// device is one connection.
type device struct {
	*Backend
	ctx  context.Context
	next uint64 // where the last read ended
}

func (d *device) Push()        {}
func (d *device) Close() error { return nil }

func (d *device) Submit(r *nbd.Request) {
	switch r.Op {
	case nbd.OpRead:
		sequential := r.Offset == d.next && r.Offset > 0
		d.next = r.Offset + r.Length
		if last := uint32((d.next - 1) / client.ObjectSize); sequential {
			d.cache.prefetch(last)
		}
		go func() { r.Done(d.read(r)) }()
	case nbd.OpBlockStatus:
		go func() { r.Done(d.status(r)) }()
	default: // a flush: the server refuses all changes
		r.Done(nil)
	}
}

func (d *device) read(r *nbd.Request) error {
	for done := 0; done < len(r.Data); {
		at := r.Offset + uint64(done)
		within := int(at % client.ObjectSize)
		n := min(len(r.Data)-done, client.ObjectSize-within)
		data, err := d.cache.get(d.ctx, uint32(at/client.ObjectSize))
		if err != nil {
			return err
		}
		if data == nil {
			r.Zeroes(done, n)
		} else {
			copy(r.Data[done:done+n], data[within:])
		}
		done += n
	}
	return nil
}

// status reports whole objects as holes or data.
func (d *device) status(r *nbd.Request) error {
	at, end := r.Offset, r.Offset+r.Length
	for range statusObjectsMax {
		holds, err := d.image.Holds(d.ctx, uint32(at/client.ObjectSize))
		if err != nil {
			return err
		}
		flags := nbd.StateHole | nbd.StateZero
		if holds {
			flags = 0
		}
		n := min(end-at, client.ObjectSize-at%client.ObjectSize)
		if at += n; !r.AddExtent(0, n, flags) || at == end {
			break
		}
	}
	return nil
}
