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
	// EachData calls f, in order, for the ranges between two offsets that may hold something other
	// than zeros.
	EachData func(from, to int64, f func(off, n int64) error) error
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
	return &Source{ReaderAt: stream, Size: d.Size(), EachData: stream.EachDataIn, Backend: func() nbd.Backend { return openDisk{d} }}
}

// stretch is a piece of a disk: a hole of any length, or at most a chunk that has to be read.
type stretch struct {
	off, end int64
	hole     bool
}

// eachStretch calls f, in order, with stretches that cover a range. Data that lies in one chunk is
// one stretch with the holes between it, since one large read costs less than many small ones.
func (s *Source) eachStretch(from, to int64, f func(stretch) error) error {
	data := stretch{off: from, end: from} // not yet given to f
	goOnAt := func(off int64) error {
		for _, p := range []stretch{data, {data.end, off, true}} {
			if p.off == p.end {
				continue
			}
			if err := f(p); err != nil {
				return err
			}
		}
		data = stretch{off: off, end: off}
		return nil
	}
	err := s.EachData(from, to, func(off, n int64) error {
		for at := off; at < off+n; at = data.end {
			if data.off == data.end || at/chunkBytes != data.off/chunkBytes {
				if err := goOnAt(at); err != nil {
					return err
				}
			}
			data.end = min(off+n, at-at%chunkBytes+chunkBytes)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return goOnAt(to)
}

// WriteRange writes a range of the disk to w, with zeros for its holes. If it fails, w has not got
// the range's end.
func (s *Source) WriteRange(ctx context.Context, w io.Writer, offset, length uint64, report Report) error {
	from, to := int64(offset), int64(offset+length)
	emit := func(b []byte, off int64) error {
		if off+int64(len(b)) == to {
			if err := s.confirmed(); err != nil {
				return err
			}
		}
		if _, err := w.Write(b); err != nil {
			return err
		}
		report("reading", uint64(off-from)+uint64(len(b)), length)
		return nil
	}
	var queue []func() error // each waits for a stretch, and writes it
	drainTo := func(left int) (err error) {
		for ; len(queue) > left && err == nil; queue = queue[1:] {
			err = queue[0]()
		}
		return err
	}
	err := s.eachStretch(from, to, func(p stretch) error {
		if p.hole {
			queue = append(queue, func() error { return eachZeroChunk(ctx, p.off, p.end-p.off, emit) })
		} else {
			buf, read := make([]byte, p.end-p.off), make(chan error, 1)
			go func() {
				_, err := s.ReadAt(buf, p.off)
				read <- err
			}()
			queue = append(queue, func() error {
				if err := cmp.Or(<-read, context.Cause(ctx)); err != nil {
					return err
				}
				return emit(buf, p.off)
			})
		}
		if s.Sequential {
			return drainTo(0)
		}
		return drainTo(chunksInFlight)
	})
	if err != nil {
		return err
	}
	return drainTo(0)
}

// copyData copies the disk, and reads only the stretches that may have data.
func (s *Source) copyData(ctx context.Context, to Sink, report Report) error {
	err := inParallel(ctx, func(ctx context.Context, run func(func() error)) error {
		return s.eachStretch(0, int64(s.Size), func(p stretch) error {
			if p.hole {
				run(func() error { return to.ZeroAt(p.off, p.end-p.off) })
				return context.Cause(ctx)
			}
			run(func() error {
				buf := make([]byte, p.end-p.off)
				if _, err := s.ReadAt(buf, p.off); err != nil {
					return err
				}
				return put(to, buf, uint64(p.off))
			})
			report("copying", uint64(p.end), s.Size)
			return context.Cause(ctx)
		})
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
