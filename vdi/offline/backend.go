package offline

import (
	"context"

	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/vdi/readonly"
)

// Backend serves an image over NBD, read-only, under a name and as the default export. Missing data
// gives EIO, unless the image was opened with Options.Holes. failed, if not nil, is told why each
// read fails; it may be called concurrently.
func Backend(im *Image, name, description string, failed func(error)) nbd.Backend {
	return readonly.New(name, description, uint64(im.Size()), func(context.Context) readonly.Handler {
		return (&connection{im, failed, make(chan struct{}, requestsMax)}).submit
	})
}

const (
	// requestsMax bounds the requests of one connection that wait for the drives.
	requestsMax = 16
	// statusBytesMax bounds the work for one block status request. The client asks for the rest.
	statusBytesMax = 1 << 30
)

type connection struct {
	im     *Image
	failed func(error)
	turns  chan struct{}
}

// submit does not wait. The server bounds the requests that are under way.
func (c *connection) submit(r *nbd.Request) {
	go func() {
		c.turns <- struct{}{}
		err := c.do(r)
		<-c.turns
		if err != nil && c.failed != nil {
			c.failed(err)
		}
		r.Done(err)
	}()
}

func (c *connection) do(r *nbd.Request) error {
	if r.Op == nbd.OpBlockStatus {
		c.status(r)
		return nil
	}
	_, err := c.im.ReadAt(r.Data, int64(r.Offset))
	return err
}

// status answers for base:allocation, the export's only context. Missing data counts as data, so
// that a client which skips holes reads it and gets the error.
func (c *connection) status(r *nbd.Request) {
	for e := range c.im.Extents(int64(r.Offset), int64(min(r.Length, statusBytesMax))) {
		var flags uint64
		if e.Zero {
			flags = nbd.StateHole | nbd.StateZero
		}
		if !r.AddExtent(0, uint64(e.Length), flags) {
			return
		}
	}
}
