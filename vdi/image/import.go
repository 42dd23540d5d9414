package image

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

const (
	// growBytes is by how much a VDI grows at a time when the image's size is not known.
	growBytes = 8 << 20
	// partsMax are in memory: one is written, one waits for the VDI to grow, and one is read.
	partsMax = 3
)

// Import is an image whose import can begin.
type Import struct {
	image *Image
	size  uint64 // with a pipe, that of the first part
	pipe  *pipe
}

// NewImport finds out how large the VDI for an image is at first.
func NewImport(ctx context.Context, im *Image) (_ *Import, err error) {
	job := &Import{image: im, size: im.Size}
	if im.Stream != nil {
		job.pipe = newPipe(ctx, im.Stream)
		if job.pipe.first, err = job.pipe.next(ctx); err != nil {
			return nil, err
		}
		job.size = uint64(len(job.pipe.first))
	}
	if job.size == 0 {
		return nil, errors.New("the image is empty")
	}
	job.size, err = state.RoundSize(job.size)
	return job, err
}

// Run creates the VDI d. It appears under its name only when it is complete.
func (job *Import) Run(ctx context.Context, d *staging.Disk, copies int, report Report) error {
	report = report.as("importing")
	return d.Make(ctx, job.size, copies, func(ctx context.Context, disk *client.Disk) error {
		return job.image.unchanged(ctx, func() error { return job.copy(ctx, d, disk, report) })
	})
}

func (job *Import) copy(ctx context.Context, d *staging.Disk, disk *client.Disk, report Report) error {
	switch {
	case job.image.File != nil:
		_, err := Write(ctx, blank{vdi.NewStream(ctx, disk)}, boundFile{ctx, job.image.File}, 0, job.size, report)
		return err
	case job.pipe != nil:
		err := job.pipe.fill(ctx, d, disk, report)
		if err == nil {
			err = job.image.doubt(Shortfall(job.image.head, disk.Size()))
		}
		return err
	}
	uri, stop, err := Serve(ctx, vdi.NewBackend(d.Client, vdi.BackendOptions{Only: state.RestoringName(d.Name), Identity: disk.Identity(), Thin: true, Keys: d.Keys}))
	if err != nil {
		return err
	}
	err = bound(ctx, func(ctx context.Context) error {
		defer excuse(ctx, func() bool { return len(d.Client.Waits()) > 0 })() // the cluster may take any time
		return job.image.copyTo(ctx, uri, report.percent("", job.size))
	})
	return errors.Join(err, stop())
}

// pipe is bytes whose end is not known. The next part is read while one is written.
type pipe struct {
	first []byte // the part that was read to see what it is
	parts chan part
	free  chan []byte // the buffers of parts that were written; nil: one that is yet to be made
}

// part is growBytes of them, or less at the end.
type part struct {
	bytes []byte
	err   error
}

func newPipe(ctx context.Context, in io.Reader) *pipe {
	p := &pipe{parts: make(chan part), free: make(chan []byte, partsMax)}
	for range partsMax {
		p.free <- nil
	}
	go func() {
		defer close(p.parts)
		for more := true; more; {
			var buf []byte
			select {
			case buf = <-p.free:
			case <-ctx.Done():
				return
			}
			buf = slices.Grow(buf[:0], growBytes)[:growBytes]
			n, err := io.ReadFull(in, buf)
			more = err == nil
			if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
				err = nil
			}
			select {
			case p.parts <- part{buf[:n], err}:
			case <-ctx.Done():
				return
			}
		}
	}()
	return p
}

// next waits for a part. The last one is followed by nothing.
func (p *pipe) next(ctx context.Context) ([]byte, error) {
	select {
	case one := <-p.parts:
		return one.bytes, one.err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// roomForNext has the disk grow to the end of the next part, which begins at this offset. Each
// growth changes the cluster map, so that for zeros is left to the next data, or to the end.
func (p *pipe) roomForNext(ctx context.Context, d *staging.Disk, disk *client.Disk, at uint64) part {
	bytes, err := p.next(ctx)
	if n, zeros := alike(bytes, at); err != nil || zeros && n == len(bytes) {
		return part{bytes, err}
	}
	size, err := state.RoundSize(at + uint64(len(bytes)))
	if err == nil && size > disk.Size() {
		err = d.Grow(ctx, disk, size)
	}
	return part{bytes, err}
}

// fill copies everything to a VDI that has room for the first part, and grows with the others.
func (p *pipe) fill(ctx context.Context, d *staging.Disk, disk *client.Disk, report Report) error {
	to, done := blank{vdi.NewStream(ctx, disk)}, uint64(0)
	return inParallel(ctx, func(ctx context.Context, run func(func() error)) error {
		next := part{bytes: p.first}
		for len(next.bytes) > 0 && next.err == nil && ctx.Err() == nil {
			coming, end := make(chan part, 1), done+uint64(len(next.bytes))
			go func() { coming <- p.roomForNext(ctx, d, disk, end) }()
			var writes sync.WaitGroup
			for chunk := range slices.Chunk(next.bytes, chunkBytes) {
				off := done
				writes.Add(1)
				run(func() error { defer writes.Done(); return put(to, chunk, off) })
				done += uint64(len(chunk))
				report("", done, 0)
			}
			go func(buf []byte) { writes.Wait(); p.free <- buf }(next.bytes)
			next = <-coming
		}
		return next.err
	})
}
