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

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/readonly"
)

// statusObjectsMax bounds the work for one block status request. The client asks for the rest.
const statusObjectsMax = 1024

// Backend is an nbd.Backend with one export, which is also the default export.
type Backend struct {
	nbd.Backend
	image *backup.Image
	cache *cache
}

// New exports an image under a name. cipher decrypts an encrypted VDI, and is nil for others. The
// caller must call Close after the server has shut down, and before it closes the image.
func New(image *backup.Image, name string, cipher client.Cipher) (*Backend, error) {
	h := image.Head
	if (h.Encryption != nil) != (cipher != nil) {
		return nil, fmt.Errorf("export %s: an encrypted VDI needs its key, and no other VDI takes one", h.Disk)
	}
	b := &Backend{image: image, cache: newCache(image, cipher)}
	b.Backend = readonly.New(name, "backup of "+h.Name(), h.Size, func(ctx context.Context) readonly.Handler {
		return (&connection{Backend: b, ctx: ctx}).submit
	})
	return b, nil
}

// Close stops reading ahead.
func (b *Backend) Close() { b.cache.close() }

// Damage returns the first damage that a read has run into, or nil.
func (b *Backend) Damage() error {
	b.cache.mu.Lock()
	defer b.cache.mu.Unlock()
	return b.cache.damage
}

type connection struct {
	*Backend
	ctx  context.Context
	next uint64 // where the last read ended
}

func (c *connection) submit(r *nbd.Request) {
	if r.Op == nbd.OpBlockStatus {
		go func() { r.Done(c.status(r)) }()
		return
	}
	sequential := r.Offset == c.next && r.Offset > 0
	c.next = r.Offset + r.Length
	if last := uint32((c.next - 1) / client.ObjectSize); sequential {
		c.cache.prefetch(last)
	}
	go func() { r.Done(c.read(r)) }()
}

func (c *connection) read(r *nbd.Request) error {
	for done := 0; done < len(r.Data); {
		at := r.Offset + uint64(done)
		within := int(at % client.ObjectSize)
		n := min(len(r.Data)-done, client.ObjectSize-within)
		data, err := c.cache.get(c.ctx, uint32(at/client.ObjectSize))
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
func (c *connection) status(r *nbd.Request) error {
	at, end := r.Offset, r.Offset+r.Length
	for range statusObjectsMax {
		holds, err := c.image.Holds(c.ctx, uint32(at/client.ObjectSize))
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
