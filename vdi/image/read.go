package image

import (
	"cmp"
	"context"
	"io"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// Source is a disk to copy from: a VDI of a cluster, or one in the directories of stopped nodes.
type Source struct {
	io.ReaderAt
	Size uint64
	// EachData calls f, in order, for the ranges that may hold something other than zeros.
	EachData func(f func(off, n int64) error) error
	// Backend exports the same disk, for qemu-img.
	Backend func() nbd.Backend
	// Sequential has WriteRange read only one chunk at a time.
	Sequential bool

	// confirm, if not nil, is called once after the last read, and may reject all that was read.
	confirm func() error
}

// confirmed ends the reading.
func (s *Source) confirmed() error {
	if s.confirm == nil {
		return nil
	}
	return s.confirm()
}

// VDI returns the source that reads an open VDI.
func VDI(ctx context.Context, d *client.Disk) *Source {
	stream := vdi.NewStream(ctx, d)
	return &Source{ReaderAt: stream, Size: d.Size(), EachData: stream.EachData, Backend: func() nbd.Backend { return openDisk{d} }}
}

// WriteRange writes a range of the disk to w, holes included. If it fails, w has not got the
// range's end.
func (s *Source) WriteRange(ctx context.Context, w io.Writer, offset, length uint64, report Report) error {
	type chunk struct {
		bytes []byte
		read  chan error
	}
	var queue []chunk
	for begun, done := uint64(0), uint64(0); done < length; queue = queue[1:] {
		for begun < length && (len(queue) == 0 || !s.Sequential && len(queue) <= chunksInFlight) {
			off := offset + begun
			c := chunk{make([]byte, min(length-begun, chunkBytes-off%chunkBytes)), make(chan error, 1)}
			go func() {
				_, err := s.ReadAt(c.bytes, int64(off))
				c.read <- err
			}()
			queue, begun = append(queue, c), begun+uint64(len(c.bytes))
		}
		if err := cmp.Or(<-queue[0].read, context.Cause(ctx)); err != nil {
			return err
		}
		if done+uint64(len(queue[0].bytes)) == length {
			if err := s.confirmed(); err != nil {
				return err
			}
		}
		if _, err := w.Write(queue[0].bytes); err != nil {
			return err
		}
		done += uint64(len(queue[0].bytes))
		report("reading", done, length)
	}
	return nil
}

// copyData copies the disk, and reads only the chunks that may have data.
func (s *Source) copyData(ctx context.Context, to Sink, report Report) error {
	size, done := int64(s.Size), int64(0) // all chunks before done have been started
	err := inParallel(ctx, func(ctx context.Context, run func(func() error)) error {
		skipTo := func(end int64) {
			if at := done; at < end {
				run(func() error { return to.ZeroAt(at, end-at) })
				done = end
			}
		}
		err := s.EachData(func(off, n int64) error {
			end := min(off+n, size) // a VDI may have grown
			for skipTo(min(off-off%chunkBytes, size)); done < end && ctx.Err() == nil; {
				at, buf := done, make([]byte, min(chunkBytes, size-done))
				run(func() error {
					if _, err := s.ReadAt(buf, at); err != nil {
						return err
					}
					return put(to, buf, uint64(at))
				})
				done += int64(len(buf))
				report("copying", uint64(done), s.Size)
			}
			return context.Cause(ctx)
		})
		if err == nil {
			skipTo(size)
		}
		return err
	})
	if err != nil {
		return err
	}
	return s.confirmed()
}

// openDisk is a backend for a VDI that is open for reading, whether it still has a name or not.
type openDisk struct{ d *client.Disk }

func (b openDisk) info() nbd.ExportInfo {
	return nbd.ExportInfo{Size: b.d.Size(), ReadOnly: true, MultiConn: true, BlockStatus: true}
}

func (b openDisk) List(context.Context) ([]nbd.ExportInfo, error) {
	return []nbd.ExportInfo{b.info()}, nil
}

func (b openDisk) Info(context.Context, string) (nbd.ExportInfo, error) { return b.info(), nil }

func (b openDisk) Open(context.Context, string) (nbd.Device, nbd.ExportInfo, error) {
	return vdi.NewDevice(b.d.Share()), b.info(), nil
}
