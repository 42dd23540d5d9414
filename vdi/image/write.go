package image

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/cluster/client"
)

// chunksInFlight is how many chunks are read or written at a time.
const chunksInFlight = 4

// Report is called with the progress of each phase, in bytes. total is 0 if it is not known.
type Report func(phase string, done, total uint64)

// Sink is the destination of a copy.
type Sink interface {
	io.WriterAt
	ZeroAt(off, n int64) error
}

// blank is a new VDI or file, which reads as zeros already.
type blank struct{ io.WriterAt }

func (blank) ZeroAt(int64, int64) error { return nil }

// inParallel calls start, which starts jobs with run. It returns the first error of either, after
// all jobs have ended. start should return when its ctx ends.
func inParallel(ctx context.Context, start func(ctx context.Context, run func(func() error)) error) error {
	g, jobs := errgroup.WithContext(ctx)
	g.SetLimit(chunksInFlight)
	err := start(jobs, g.Go)
	return cmp.Or(g.Wait(), err, context.Cause(ctx))
}

// Write copies up to length bytes from in to offset, and returns their number. Holes and blocks of
// zeros become holes.
func Write(ctx context.Context, to Sink, in io.Reader, offset, length uint64, report Report) (done uint64, err error) {
	err = inParallel(ctx, func(ctx context.Context, run func(func() error)) error {
		var data uint64 // bytes before the next hole; a search for that can take long, so it is made once
		for done < length && ctx.Err() == nil {
			var n uint64
			var err error
			off := offset + done
			if data == 0 {
				n, data, err = skipHole(in, off, length-done)
			}
			if err == nil && n > 0 {
				run(func() error { return to.ZeroAt(int64(off), int64(n)) })
			} else if err == nil {
				buf, got := make([]byte, min(data, chunkBytes-off%chunkBytes)), 0
				got, err = io.ReadFull(in, buf)
				n, data = uint64(got), data-uint64(got)
				run(func() error { return put(to, buf[:got], off) })
			}
			done += n
			report("writing", done, length)
			if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
				break
			} else if err != nil {
				return fmt.Errorf("read the data: %w", err)
			}
		}
		return nil
	})
	return done, err
}

// Interruptible returns a reader of in that fails when ctx ends, even while a pipe has no data. It
// takes at most limit bytes from a pipe, because the rest may be for the next program.
func Interruptible(ctx context.Context, in io.Reader, limit uint64) io.Reader {
	if f, ok := in.(*os.File); ok {
		if _, err := f.Seek(0, io.SeekCurrent); err == nil {
			return in
		}
	}
	return pipeFrom(ctx, in, int64(min(limit, math.MaxInt64)))
}

// Peek returns the beginning of a disk for Container and Shortfall, and a reader of all its bytes.
// in comes from Interruptible.
func Peek(in io.Reader) (head []byte, all io.Reader, err error) {
	head = make([]byte, tableHeadBytes)
	n, err := io.ReadFull(in, head)
	if err != nil && err != io.EOF && err != io.ErrUnexpectedEOF {
		return nil, nil, err
	}
	if f, ok := in.(*os.File); ok { // Write skips the holes of a file
		if info, err := f.Stat(); err == nil && !sequential(info) {
			_, err := f.Seek(int64(-n), io.SeekCurrent)
			return head[:n], f, err
		}
	}
	return head[:n], io.MultiReader(bytes.NewReader(head[:n]), in), nil
}

func pipeFrom(ctx context.Context, in io.Reader, limit int64) io.Reader {
	r, w := io.Pipe()
	context.AfterFunc(ctx, func() { w.CloseWithError(context.Cause(ctx)) })
	go func() {
		_, err := io.CopyBuffer(w, io.LimitReader(in, limit), make([]byte, chunkBytes))
		w.CloseWithError(err)
	}()
	return r
}

// skipHole goes to the end of the hole that a sparse file has here, or as near as a whole block of
// the disk ends, and returns how far that is. If that is 0, data says how much to read before the
// next hole. The file's bytes belong at off, and most of them are wanted.
func skipHole(in io.Reader, off, most uint64) (n, data uint64, err error) {
	f, ok := in.(io.Seeker)
	if !ok {
		return 0, most, nil
	}
	here, err := f.Seek(0, io.SeekCurrent)
	if err != nil {
		return 0, most, nil // a pipe
	}
	start, err := f.Seek(here, unix.SEEK_DATA)
	if errors.Is(err, unix.ENXIO) {
		start, err = f.Seek(0, io.SeekEnd)
	}
	if err == nil && start > here {
		if n = min(uint64(start-here), most); n < most {
			n -= min(n, (off+n)%client.BlockSize)
		}
	}
	if err != nil {
		data = most
	} else if n == 0 {
		data = dataBytes(f, here, start, off, most)
	}
	_, err = f.Seek(here+int64(n), io.SeekStart)
	return n, data, err
}

// dataBytes is the distance from here to the hole after start, rounded up to a block of the disk.
func dataBytes(f io.Seeker, here, start int64, off, most uint64) uint64 {
	hole, err := f.Seek(start, unix.SEEK_HOLE)
	if err != nil || hole <= here {
		return most
	}
	end := off + uint64(hole-here) + client.BlockSize - 1
	return min(most, end-end%client.BlockSize-off)
}

// put writes a chunk to its place.
func put(to Sink, chunk []byte, off uint64) error {
	for len(chunk) > 0 {
		n, zeros := alike(chunk, off)
		var err error
		if zeros {
			err = to.ZeroAt(int64(off), int64(n))
		} else {
			_, err = to.WriteAt(chunk[:n], int64(off))
		}
		if err != nil {
			return err
		}
		chunk, off = chunk[n:], off+uint64(n)
	}
	return nil
}

// alike is how much of a chunk, from its beginning, is blocks of zeros, or blocks that are not.
func alike(chunk []byte, off uint64) (n int, zeros bool) {
	for n < len(chunk) {
		size := min(len(chunk)-n, client.BlockSize-int((off+uint64(n))%client.BlockSize))
		is := bytes.Equal(chunk[n:n+size], zeroChunk[:size])
		if n > 0 && is != zeros {
			break
		}
		n, zeros = n+size, is
	}
	return n, zeros
}
